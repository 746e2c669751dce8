import KVClientCore
import Wire

/// A log of the in-memory node. Retention hides messages, but does not free them.
struct MemoryLog: Sendable {
  /// The records of all messages, from position 1 on.
  var records: [[UInt8]] = []
  /// The oldest position that is kept.
  private(set) var first: Int = 1
  /// What the positions in the records exceed the real ones by. Readers recognize a deleted log by it.
  private(set) var base: UInt64 = 0
  /// Limits on messages, milliseconds and bytes; nil for none.
  private var keep: (messages: Int?, age: UInt64?, bytes: Int?) = (nil, nil, nil)

  /// Executes `setLog`, which deletes the log if its body is empty.
  mutating func set(_ body: [UInt8]) -> ClientAnswer {
    guard !body.isEmpty else {
      guard !records.isEmpty || keep != (nil, nil, nil) else {
        return ClientAnswer(error: 404, "There is no such log.")
      }
      (base, records, first, keep) = (base + UInt64(records.count), [], 1, (nil, nil, nil))
      return ClientAnswer(status: 204)
    }
    let limits: KVLogRetention.Document? = try? KVCoding.json(body, as: [String: KVLogRetention.Document].self)["keep"]
    let age: UInt64? = limits?.age.map { UInt64($0.dropLast("ms".count)) ?? 0 }
    guard let limits, limits.messages ?? 1 > 0, limits.bytes ?? 1 > 0, age != 0 else {
      return ClientAnswer(error: 400, "The limits of a log must be positive.")
    }
    keep = (limits.messages, age, limits.bytes)
    return ClientAnswer(status: 200)
  }

  /// Applies the retention, except to messages from the position `unfinished` on.
  mutating func trim(now: UInt64, unfinished: Int) {
    var bytes: Int = keep.bytes == nil ? 0 : records[(first - 1)...].reduce(0) { $0 + $1.count }
    while first <= records.count, first < unfinished {
      let time: UInt64 = records[first - 1].withUnsafeBytes { RecordView($0.baseAddress!).time }
      let isOld: Bool = keep.age.map { time + $0 <= now } ?? false
      guard isOld || records.count - first >= keep.messages ?? .max || bytes > keep.bytes ?? .max else { return }
      bytes -= records[first - 1].count
      first += 1
    }
  }

  /// Executes `readMessages`.
  func read(_ range: FrameRange) -> ClientAnswer {
    let skipped: Int = range.from == .max ? records.count : max(Int(range.from), first) - 1
    let found: ArraySlice<[UInt8]> = records.dropFirst(skipped).prefix(Int(range.count))
    var page: MessagePage = MessagePage()
    (page.first, page.last, page.base) = (UInt64(first), UInt64(records.count), base)
    (page.next, page.count) = (UInt64(skipped + found.count + 1), UInt64(found.count))
    var bytes: [UInt8] = [UInt8](repeating: 0, count: MessagePage.headCount)
    bytes.withUnsafeMutableBytes { page.write(to: $0.baseAddress!) }
    return ClientAnswer(status: 200, bytes: bytes + found.joined())
  }
}
