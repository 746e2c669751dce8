/// The logs whose retention has to be looked at, so that an append or an idle node pays nothing for other logs.
///
/// It holds names, since a log may be gone by the time it is due.
struct TrimSchedule {
  /// Those that are due now, and the others by the second of the monotonic clock.
  private var due: [[UInt8]] = []
  private var later: [UInt64: Set<[UInt8]>] = [:]
  /// The last second whose logs were made due.
  private var second: UInt64 = 0
  /// When `next` has something to do (monotonic nanoseconds).
  private(set) var deadline: UInt64 = .max

  private static var nanoseconds: UInt64 { 1_000_000_000 }

  /// Makes a log due now.
  mutating func add(_ log: UnsafeMutablePointer<MessageLog>) {
    if !exchange(&log.pointee.isTrimDue, with: true) { due.append(Array(log.pointee.name)) }
    deadline = 0
  }

  /// Makes a log due in so many seconds, unless it will be before.
  mutating func add(_ log: UnsafeMutablePointer<MessageLog>, afterSeconds delay: UInt64) {
    guard log.pointee.trimSecond <= second || second + delay < log.pointee.trimSecond else { return }
    remove(log)
    log.pointee.trimSecond = second + delay
    later[second + delay, default: []].insert(Array(log.pointee.name))
  }

  /// Cancels `add(_:afterSeconds:)`.
  mutating func remove(_ log: UnsafeMutablePointer<MessageLog>) {
    later[log.pointee.trimSecond]?.remove(Array(log.pointee.name))
    if later[log.pointee.trimSecond]?.isEmpty == true { later[log.pointee.trimSecond] = nil }
  }

  /// Removes and returns the name of a log that is due. Call it until it returns nil, or again in the next turn.
  mutating func next(now: UInt64) -> [UInt8]? {
    if later.isEmpty { second = now / Self.nanoseconds }
    while second < now / Self.nanoseconds {
      second += 1
      // The order of a set differs between processes, and simulations must repeat. Sorting many would stall the core.
      let names: [[UInt8]] = Array(later.removeValue(forKey: second) ?? [])
      due += names.count <= 64 ? names.sorted { $0.lexicographicallyPrecedes($1) } : names
    }
    deadline = !due.isEmpty ? 0 : later.isEmpty ? .max : (second + 1) * Self.nanoseconds
    return due.popLast()
  }
}
