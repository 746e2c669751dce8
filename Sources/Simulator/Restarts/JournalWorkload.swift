import Basics
import Journal
import KVClientCore
import Wire

/// What the users of a cluster with journals were promised about one value. It counts up, and 0 stands for none.
struct PromisedValue {
  /// The value that must survive, and later ones that may, with the time at which each was acknowledged.
  private(set) var saved = 0
  private var later: [(value: Int, time: UInt64)] = []
  /// The revision of the last acknowledged write.
  var revision: Revision?

  /// The last acknowledged value.
  var newest: Int { later.last { $0.time != .max }?.value ?? saved }

  /// - Parameter time: when the write was acknowledged; nil if it was not.
  mutating func record(_ value: Int, time: UInt64?) { later.append((value, time ?? .max)) }

  /// Writes that were acknowledged before a time must survive.
  mutating func promise(before time: UInt64) {
    guard let index = later.lastIndex(where: { $0.time < time }) else { return }
    saved = later[index].value
    later.removeFirst(index + 1)
  }

  func permits(_ value: Int) -> Bool { value == saved || later.contains { $0.value == value } }

  /// Whether a value is older than the last acknowledged one, and no write with an unknown result explains it.
  func isLoss(_ value: Int) -> Bool { value != newest && !later.contains { $0 == (value, .max) } }

  /// Continues with the value that a restarted cluster has.
  mutating func resume(with value: Int, now: UInt64) { later = [(value, now)] + later.filter { $0.time == .max } }
}

/// The data that `runPowerFailures` writes: keys, an atomic map whose keys are all equal, a log, and filler.
struct JournalWorkload {
  /// The keys, then the atomic map, then the log, whose value is its last message.
  var values = [PromisedValue](repeating: PromisedValue(), count: keys + 2)
  /// The acknowledged messages by position.
  var messages: [Int: Int] = [:]
  /// The number of keys that were written once, to fill the memory.
  var fillers = 0

  static let keys = 24
  static let (atomicMap, log) = (keys, keys + 1)

  mutating func promise(before time: UInt64) { for index in values.indices { values[index].promise(before: time) } }
}

// Writes the workload, and checks it after a restart.
extension World {
  mutating func createAtomicMap() {
    _ = read("PUT", "/v1/maps/pair", body: #"{"mode":"atomic"}"#)
  }

  /// Writes until some node has no memory left.
  mutating func fillMemory() {
    let value = [UInt8](repeating: 0x66, count: 20_000 + chance.below(100_000))
    while isRunning, let status = call(0, "PUT", "/filler\(restarts.data.fillers)", body: value), status != 507 {
      if status < 300 { restarts.data.fillers += 1 }
    }
    report.faults.fullMemories += 1
  }

  /// Changes a random value through a random node. Returns false if that fails for another reason than full memory.
  @discardableResult
  mutating func writeValue(isSynced: Bool) -> Bool {
    restarts.writes += 1
    let index = chance.permille(300) ? JournalWorkload.keys + chance.below(2) : chance.below(JournalWorkload.keys)
    let value = index < JournalWorkload.keys && chance.permille(200) ? 0 : restarts.writes
    let response = write(value, to: index, through: chance.below(restarts.size), query: "sync=\(isSynced)")
    guard let response, response.status < 300 else {
      restarts.data.values[index].record(value, time: nil)
      return response?.status == 404 || response?.status == 507
    }
    restarts.data.values[index].record(value, time: now)
    if isSynced { restarts.data.values[index].promise(before: .max) }
    if let position = response.body[...].number(after: #""position":"#) { restarts.data.messages[position] = value }
    checkRevision(of: response, index)
    return true
  }

  private mutating func write(_ value: Int, to index: Int, through node: Int, query: String) -> HTTPResponse? {
    switch index {
    case JournalWorkload.atomicMap:
      let body = Self.batch(#""op":"put","value":"\#(value)""#)
      return request(node, "POST", "/v1/batch?atomic=true&\(query)", body: Array(body.utf8))
    case JournalWorkload.log: return request(node, "POST", "/v1/logs/log?\(query)", body: Array("\(value)".utf8))
    case _ where value == 0: return request(node, "DELETE", "/k\(index)?\(query)")
    default:
      let padding = [UInt8](repeating: 0x20, count: chance.permille(100) ? 100_000 : 10)
      return request(node, "PUT", "/k\(index)?\(query)", body: Array("\(value)".utf8) + padding)
    }
  }

  /// The same operation for each key of the atomic map.
  private static func batch(_ fields: String) -> String {
    "[" + (0..<4).map { #"{\#(fields),"map":"pair","key":"\#($0)"}"# }.joined(separator: ",") + "]"
  }

  private mutating func checkRevision(of response: HTTPResponse, _ index: Int) {
    let body = response.body[...]
    guard let text = response.tag ?? body.string(after: #""etag":""#) ?? body.string(after: #""revision":""#),
      let new = Revision(tag: text)
    else { return }
    guard let old = exchange(&restarts.data.values[index].revision, with: new),
      (new.epoch, new.offset) <= (old.epoch, old.offset)
    else { return }
    checker.violate(.keepsSavedData, "revision \(new) follows \(old)", now)
  }

  // MARK: Checks

  /// Compares a restarted cluster with what was promised.
  mutating func checkValues() {
    for index in restarts.data.values.indices where isRunning {
      let promised = restarts.data.values[index]
      let found = readValue(index) ?? -1
      guard promised.permits(found) else {
        return checker.violate(
          .keepsSavedData, "value \(index) is \(found), but must be \(promised.saved) or newer", now)
      }
      if promised.isLoss(found), let revision = promised.revision { checkReport(of: revision.partition) }
      restarts.data.values[index].resume(with: found, now: now)
    }
    for _ in 0..<min(8, restarts.data.fillers) where isRunning {
      let key = "/filler\(chance.below(restarts.data.fillers))"
      guard read("GET", "\(key)?read=linearizable")?.status != 200 else { continue }
      checker.violate(.keepsSavedData, "\(key) is lost", now)
    }
  }

  /// Repeats a request until it is served.
  private mutating func read(_ method: String, _ target: String, body: String? = nil) -> HTTPResponse? {
    var response: HTTPResponse?
    let isServed = wait(seconds: 20) { world in
      if response?.status ?? 500 >= 500 {
        response = world.request(0, method, target, body: body.map { Array($0.utf8) })
      }
      return response?.status ?? 500 < 500
    }
    if !isServed { trace.add(now, "", "\(target) fails: \(String(decoding: response?.body ?? [], as: UTF8.self))") }
    return isServed ? response : nil
  }

  /// Nil if it cannot be read.
  private mutating func readValue(_ index: Int) -> Int? {
    switch index {
    case JournalWorkload.atomicMap:
      guard let response = read("POST", "/v1/batch?atomic=true", body: Self.batch(#""op":"get""#)) else { return nil }
      let values = HTTPResponse.items(response.body).map { $0.value.flatMap { Int($0) } ?? 0 }
      if values.count != 4 || Set(values).count != 1 { checker.violate(.wholeBatches, "the keys are \(values)", now) }
      return values.first
    case JournalWorkload.log: return readLog()
    default:
      guard let response = read("GET", "/k\(index)?read=linearizable") else { return nil }
      return response.status == 404 ? 0 : Int(String(decoding: response.body.prefix { $0 != 0x20 }, as: UTF8.self))
    }
  }

  /// Checks that the log has no holes, and returns its last message.
  private mutating func readLog() -> Int? {
    guard let page = read("GET", "/v1/logs/log?read=committed&limit=1") else { return nil }
    let last = page.body[...].number(after: #""last":"#) ?? 0
    restarts.data.messages = restarts.data.messages.filter { $0.key <= last }
    var value = 0
    for position in 1..<last + 1 {
      let message = read("GET", "/v1/logs/log/\(position)?read=committed")
      value = message.flatMap { Int(String(decoding: $0.body, as: UTF8.self)) } ?? 0
      guard value == 0 || restarts.data.messages[position] ?? value != value else { continue }
      checker.violate(.keepsSavedData, "message \(position) of \(last) is missing or wrong", now)
    }
    return value
  }

  /// A partition has lost acknowledged writes, so `/v1/lost` must say so.
  private mutating func checkReport(of partition: PartitionID) {
    let body = read("GET", "/v1/lost")?.body ?? []
    let listed = body.split(separator: UInt8(ascii: "{")).compactMap { $0.number(after: #""partition":"#) }
    guard body.index(after: #""final":false"#) == nil, !listed.contains(Int(partition.rawValue)) else { return }
    checker.violate(.keepsSavedData, "/v1/lost does not report the loss in partition \(partition.rawValue)", now)
  }
}
