import Engine
import KVClientCore
import Testing

@testable import Simulator

/// Thousands of keys in one partition, in hash order.
@Suite struct BulkLoadTests {
  private func options(seed: UInt64) -> SimulationOptions {
    var options = SimulationOptions.calmWhole(hosts: 2, seconds: 6, clients: 1, seed: seed)
    (options.bulkKeys, options.bulkSpread) = (1500, 8)
    return options
  }

  @Test("keys in hash order are accepted, and reach a node that joins later", arguments: [false, true])
  func joins(isTiny: Bool) {
    var options = options(seed: 1)
    if isTiny { options.storeGeometry = .tiny }
    (options.seconds, options.latecomers) = (8, 1)
    let report = World.run(options, trace: true)
    #expect(report.violation == nil)
    for pass in BulkLoad.Pass.allCases.dropLast() {
      #expect(report.trace.contains { $0.hasSuffix("bulk \(pass): 200") })
    }
  }

  /// A model of ten keys whose load was acknowledged and whose rewrite got this status.
  private func model(rewrite status: Int) -> BulkLoad {
    var options = options(seed: 1)
    options.bulkKeys = 10
    var load = BulkLoad(options)
    for status in [201, status] { load.record(items(status), of: Array(0..<10)) }
    load.stopWriting()
    return load
  }

  private func items(_ status: Int, _ value: String? = nil) -> [HTTPResponse.Item] {
    [HTTPResponse.Item](repeating: HTTPResponse.Item(status: status, value: value), count: 10)
  }

  @Test("a key holds its last acknowledged write or a pending one", arguments: [200, 503, 504])
  func reads(rewrite: Int) {
    func accepts(_ pass: BulkLoad.Pass?) -> Bool {
      var load = model(rewrite: rewrite)
      load.record(pass.map { items(200, load.value(of: $0)) } ?? items(404), of: Array(0..<10))
      return load.mismatch == nil
    }
    #expect(accepts(.load) == (rewrite != 200))
    #expect(accepts(.rewrite) == (rewrite != 503))
    #expect(!accepts(.refill) && !accepts(nil))
  }

  @Test("a listing that omits, repeats or invents a key is found")
  func listings() {
    let names = model(rewrite: 200).names.sorted()
    for page in [names, Array(names.dropLast()), names + [names[9]], names + ["other"]] {
      var load = model(rewrite: 200)
      load.record(page: page, isLast: true)
      #expect((load.mismatch == nil) == (page == names))
    }
  }
}
