import Basics
import KVClientCore
import Wire

/// Pipelined requests on new keys, which must take effect in the order of their connection.
///
/// Each key gets a write of "1", a read, a write of "2" and another read. For every other key, the first is an append.
struct Pipeline {
  let keys: [String]
  let usesFrames: Bool

  /// The value that each request of a key writes; nil for a read.
  static let values: [String?] = ["1", nil, "2", nil]

  /// Finds a read that does not return the confirmed write before it.
  func violation(in responses: [Session.Response]) -> (invariant: Violation.Invariant, detail: String)? {
    for (index, key) in keys.enumerated().prefix(responses.count / 4) {
      let results: [Session.Response] = Array(responses[4 * index..<4 * index + 4])
      // A write that has timed out may take effect later.
      guard results[0].status < 300 else { continue }
      let order: Violation.Invariant = usesFrames ? .binaryOrder : .httpOrder
      if results[0].status != 201, results[2].status == 201 { return (order, "the writes of \(key) were swapped") }
      for read in [1, 3] where results[read - 1].status < 300 && [200, 404].contains(results[read].status) {
        let expected: String = Pipeline.values[read - 1]!
        let found: String = results[read].status == 404 ? "" : String(decoding: results[read].body, as: UTF8.self)
        guard found != expected else { continue }
        return (
          usesFrames && found < expected ? .binaryReadsFollowWrites : order,
          "a read of \(key) returns \"\(found)\" after a write of \"\(expected)\""
        )
      }
    }
    return nil
  }
}

extension World {
  mutating func sendPipeline(to host: Int, _ run: MixedRun) {
    run.audit.serial += 1
    let pipeline: Pipeline = Pipeline(
      keys: (0..<8).map { "p\(run.audit.serial)-\($0)" }, usesFrames: chance.permille(500))
    for case let value? in Pipeline.values { checker.asked(toWrite: value, host) }
    let (node, wasCalm): (String, Bool) = (name(host), run.faults == 0 && isHealing)
    let completion: Session.Completion = { world, responses in
      // The binary protocol promises no order across failovers, which only faults can cause.
      guard run.checksOrigin, run.orderViolation == nil, !pipeline.usesFrames || wasCalm && run.faults == 0,
        let (invariant, detail) = pipeline.violation(in: responses)
      else { return }
      world.trace.add(world.now, "audit", "through \(node), \(detail)")
      run.orderViolation = Violation(invariant: invariant, detail: "through \(node), \(detail)", time: world.now)
    }
    let requests: [(key: String, value: String?)] = pipeline.keys.flatMap { key in Pipeline.values.map { (key, $0) } }
    guard pipeline.usesFrames else {
      let bytes: [[UInt8]] = requests.enumerated().map { index, request in
        guard index % 8 > 0 else { return Session.request("POST", "/\(request.key)?op=append", request.value) }
        return Session.request(request.value == nil ? "GET" : "PUT", "/\(request.key)", request.value)
      }
      return openSession(host, bytes, completion: completion)
    }
    let operations: [ClientOperation] = requests.indices.map { index in
      let (key, value): (String, String?) = requests[index]
      return try! ClientOperation(
        index % 8 == 0 ? .append : value == nil ? .get : .put, map: [], key: Array(key.utf8),
        value: Array((value ?? "").utf8),
        terms: ClientTerms())
    }
    open(Session(operations, sender: UniqueID(high: 1, low: chance.next()), completion: completion), to: host)
  }
}
