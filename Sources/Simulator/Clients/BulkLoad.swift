import Basics
import Engine
import KVClientCore
import Topology
import Wire

/// A client that fills one partition with thousands of keys, as a restore does, and a model of what they must hold.
///
/// The keys are in an atomic map. The client passes over them in batches: it loads them, rewrites them, deletes most of
/// them, and writes them once more. Every pass but the load is in hash order, which is the order of snapshots. The load
/// is in hash order in half of the runs. When all replicas are equal at the end, it reads and lists every key.
struct BulkLoad {
  /// One pass over the keys.
  enum Pass: Int, CaseIterable {
    case load, rewrite, delete, refill, read, list, done

    var isWrite: Bool { rawValue <= Pass.refill.rawValue }
  }

  /// One request. It is repeated until it succeeds.
  enum Step {
    case createMap
    /// Operations on these indices of `names`.
    case batch([Int], isAtomic: Bool)
    case list(after: String)
  }

  /// A set of what a key may hold: bit n stands for the value of pass n.
  private typealias Values = UInt8
  private static let absent: Values = 1 << 7

  static let map = "bulk"
  static let partition = Core.partition(ofAtomicMap: map)

  /// The keys in hash order.
  let names: [String]
  private let loadOrder: [Int]
  /// Bytes by which values are padded.
  private let padding: Int
  private(set) var pass = Pass.load
  /// Keys that this pass is done with.
  private var cursor = 0
  /// For each key, its last acknowledged write, and the writes without a result, which may take effect at any time.
  private var acknowledged: [Values]
  private var pending: [Values]
  private var listed: [String] = []
  var isMapCreated = false
  /// The first difference between the map and the model.
  private(set) var mismatch: String?

  init(_ options: SimulationOptions) {
    var chance = Chance(seed: options.seed ^ 0xB01C)
    names = BulkLoad.namesInHashOrder(options.bulkKeys, of: options.bulkKeys * options.bulkSpread, &chance)
    loadOrder = chance.permille(500) ? Array(names.indices) : names.indices.shuffled(using: &chance)
    padding = chance.below(40)
    acknowledged = [Values](repeating: BulkLoad.absent, count: names.count)
    pending = [Values](repeating: 0, count: names.count)
  }

  /// The first `count` keys in hash order of a map of `total` keys.
  private static func namesInHashOrder(_ count: Int, of total: Int, _ chance: inout Chance) -> [String] {
    let first = chance.below(1_000_000)
    let map = [RecordLayout.atomicMark] + Array(map.utf8)
    let ranked: [(rank: UInt64, number: Int)] = map.withUnsafeBytes { map in
      (first..<first + total).map { number in
        var name = String(number)
        return (name.withUTF8 { KeyRef(map: map, key: UnsafeRawBufferPointer($0)).hashOrder }, number)
      }
    }
    return ranked.sorted { $0 < $1 }.prefix(count).map { String($0.number) }
  }

  /// What the value of this pass begins with.
  var valueName: String { "b\(pass.rawValue)" }

  func value(of pass: Pass) -> String { "b\(pass.rawValue)~" + String(repeating: "x", count: padding) }

  // MARK: Requests

  /// The next request; nil when there is nothing left to do.
  ///
  /// - Parameter isMapKnown: whether all nodes know the map's mode. One that doesn't refuses only atomic batches.
  func nextStep(isMapKnown: Bool, _ chance: inout Chance) -> Step? {
    guard pass != .done else { return nil }
    guard isMapCreated else { return .createMap }
    if pass == .list { return .list(after: listed.last ?? "") }
    // An atomic batch writes 32 KiB at most.
    let range = cursor..<min(cursor + 50 + chance.below(200), names.count)
    return .batch(pass == .load ? Array(loadOrder[range]) : Array(range), isAtomic: !isMapKnown || chance.permille(300))
  }

  /// Whether this pass deletes the key. The others are rewritten, so that the table shrinks but doesn't become empty.
  private func deletes(_ key: Int) -> Bool { pass == .delete && key % 8 != 0 }

  func bytes(_ step: Step) -> [UInt8] {
    let path = "/v1/maps/\(BulkLoad.map)"
    switch step {
    case .createMap: return HTTPRequest("PUT", path, host: "kvd").bytes(body: Array(#"{"mode":"atomic"}"#.utf8))
    case .list(let after):
      return HTTPRequest("GET", path + "?limit=700" + (after.isEmpty ? "" : "&after=\(after)"), host: "kvd").bytes()
    case .batch(let keys, let isAtomic):
      let start = Array(#"{"map":"\#(BulkLoad.map)","key":""#.utf8)
      let end = Array((pass.isWrite ? #"","op":"put","value":"\#(value(of: pass))"},"# : #"","op":"get"},"#).utf8)
      let deleteEnd = Array(#"","op":"delete"},"#.utf8)
      var body = [UInt8(ascii: "[")]
      for key in keys {
        body += start
        body += names[key].utf8
        body += deletes(key) ? deleteEnd : end
      }
      body[body.count - 1] = UInt8(ascii: "]")
      let query = isAtomic ? "?atomic=true" : pass.isWrite ? "" : "?read=linearizable"
      return HTTPRequest("POST", "/v1/batch" + query, host: "kvd").bytes(body: body)
    }
  }

  // MARK: Results

  /// Takes the results of a batch, one for each key.
  mutating func record(_ items: [HTTPResponse.Item], of keys: [Int]) {
    let values = Pass.allCases.filter(\.isWrite).map(value(of:))
    var isComplete = true
    for (key, item) in zip(keys, items) {
      let written = deletes(key) ? BulkLoad.absent : 1 << Values(pass.rawValue)
      if item.status >= 500 {
        isComplete = false
        if pass.isWrite, item.status != 503 { pending[key] |= written }
      } else if pass.isWrite {
        acknowledged[key] = written
      } else if item.status == 404 {
        check(key, BulkLoad.absent, "is missing")
      } else {
        check(
          key, values.firstIndex { $0 == item.value }.map { 1 << Values($0) } ?? 0, "has \(item.value ?? "nothing")")
      }
    }
    guard isComplete else { return }
    cursor += keys.count
    if cursor == names.count { (pass, cursor) = (Pass(rawValue: pass.rawValue + 1)!, 0) }
  }

  /// Takes a page of the listing.
  mutating func record(page: [String], isLast: Bool) {
    listed += page
    guard isLast else { return }
    pass = .done
    var unknown = Set(listed)
    if !zip(listed, listed.dropFirst()).allSatisfy({ $0 < $1 }) { note("the listing is not in ascending order") }
    for key in names.indices {
      if unknown.remove(names[key]) == nil {
        check(key, BulkLoad.absent, "is not listed")
      } else {
        check(key, ~BulkLoad.absent, "is listed")
      }
    }
    if let name = unknown.min() { note("\(name) is listed but was never written") }
  }

  /// Skips the writes that are left.
  mutating func stopWriting() {
    if pass.isWrite { (pass, cursor) = (.read, 0) }
  }

  private mutating func check(_ key: Int, _ found: Values, _ text: @autoclosure () -> String) {
    guard found & (acknowledged[key] | pending[key]) == 0 else { return }
    let last = acknowledged[key]
    note(
      "\(names[key]) \(text()), but must "
        + (last == BulkLoad.absent ? "be absent" : "have b\(last.trailingZeroBitCount)"))
  }

  private mutating func note(_ text: String) { mismatch = mismatch ?? "in the map \(BulkLoad.map), \(text)" }
}

extension World {
  /// Whether a client is the one that does the bulk load.
  func isBulkClient(_ number: Int) -> Bool { number == options.clients }

  /// The bulk client's next request; nil while it has nothing to do.
  mutating func drawBulkRequest() -> Workload.Request? {
    guard !workload.isOver || isVerifyingBulk else { return nil }
    guard bulk!.pass.isWrite || isVerifyingBulk else { return nil }
    let isMapKnown = isKnown(BulkLoad.map, as: .atomic)
    guard let step = bulk!.nextStep(isMapKnown: isMapKnown, &chance) else { return nil }
    var request = Workload.Request(key: 0, kind: .put(bulk!.valueName))
    request.bulk = step
    return request
  }

  /// Takes the response to a request of the bulk client; nil if none came.
  mutating func takeBulk(_ response: HTTPResponse?, _ step: BulkLoad.Step, _ number: Int) {
    defer { rest(number) }
    let status = response?.status ?? 504
    let body = response?.body ?? []
    if response != nil { report.answers[status, default: 0] += 1 }
    trace.add(now, "c\(number)", "n\(clients[number].host) bulk \(bulk!.pass): \(response == nil ? 0 : status)")
    // The node has not heard of the map yet, or is in another cluster.
    if status == 409 {
      bulk!.isMapCreated = false
      return
    }
    // Memory is plentiful, so 507 is wrong, too.
    func isExpected(_ status: Int) -> Bool { [200, 201, 204, 404, 500, 502, 503, 504].contains(status) }
    func reject(_ status: Int) {
      let text = String(decoding: body.suffix(200), as: UTF8.self)
      checker.violate(.answersMakeSense, "\(status) in the bulk \(bulk!.pass): \(text)", now)
    }
    guard status == 200 || status >= 500 && isExpected(status) else { return reject(status) }
    switch step {
    case .createMap: bulk!.isMapCreated = status == 200
    case .batch(let keys, _):
      let items = status == 200 ? HTTPResponse.items(body) : keys.map { _ in HTTPResponse.Item(status: status) }
      guard items.count == keys.count else { return reject(status) }
      if let item = items.first(where: { !isExpected($0.status) }) { return reject(item.status) }
      bulk!.record(items, of: keys)
    case .list:
      guard status == 200 else { return }
      let keys = body.drop { $0 != UInt8(ascii: "[") }.dropFirst().prefix { $0 != UInt8(ascii: "]") }
      let page = keys.split(separator: UInt8(ascii: ",")).map {
        String(decoding: $0.dropFirst().dropLast(), as: UTF8.self)
      }
      bulk!.record(page: page, isLast: body.index(after: #""next":null"#) != nil)
    }
  }

  /// Starts to verify the keys, and says what is left of that; nil when it is done. All replicas are equal by now.
  mutating func missingBulk() -> String? {
    // Two clusters that took writes are two stores, and a partition that was declared lost promises nothing.
    guard bulk != nil, promisesData else { return nil }
    if let cluster = checker.writtenCluster, declaredLoss(of: BulkLoad.partition, cluster) != nil { return nil }
    isVerifyingBulk = true
    bulk!.stopWriting()
    if let mismatch = bulk!.mismatch { checker.violate(.keepsAcknowledged, mismatch, now) }
    return bulk!.pass == .done ? nil : "the bulk \(bulk!.pass) is not finished"
  }
}
