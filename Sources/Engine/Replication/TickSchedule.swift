/// Decides which of a core's partitions the replicator checks in a tick.
///
/// A partition is checked after something has happened to it, and until it is settled. A *calm* one (`Owner.isCalm`, or
/// no owner here and no request) needs attention only after a follower's timeout of one second. Hundreds of those are
/// written between two ticks, so each is checked in only one of `calmTicks` ticks.
struct TickSchedule: ~Copyable {
  /// One bit for each of 64 partitions.
  private struct Word {
    var pending: UInt64
    var calm: UInt64 = 0
    /// The tombstone floor may have moved.
    var changed: UInt64
  }

  /// The number of ticks in which each calm partition is checked once.
  static var calmTicks: Int { 5 }
  /// Every fifth bit.
  private static var firstClass: UInt64 { 0x1084_2108_4210_8421 }

  private let words: UnsafeMutableBufferPointer<Word>
  private let count: Int
  private var calmClass = 0

  /// All partitions begin as pending and changed.
  init(count: Int = 0) {
    self.count = count
    words = .allocate(capacity: (count + 63) / 64)
    for index in words.indices {
      let all: UInt64 = ~(.max << UInt64(count - 64 * index))
      words.initializeElement(at: index, to: Word(pending: all, changed: all))
    }
  }

  deinit { words.deallocate() }

  @inline(__always)
  private func locate(_ part: Int) -> (word: UnsafeMutablePointer<Word>, bit: UInt64) {
    precondition(UInt(bitPattern: part) < UInt(bitPattern: count), "the partition belongs to another core")
    return (words.baseAddress.unsafelyUnwrapped + part &>> 6, 1 &<< UInt64(truncatingIfNeeded: part))
  }

  func isCalm(_ part: Int) -> Bool {
    let (word, bit) = locate(part)
    return word.pointee.calm & bit != 0
  }

  /// Notes records or acknowledgements, which leave a calm partition calm.
  @inline(__always)
  mutating func noteWrite(_ part: Int) {
    let (word, bit) = locate(part)
    word.pointee.pending |= bit
    word.pointee.changed |= bit
  }

  /// Has a partition checked in the next tick.
  mutating func wake(_ part: Int) { noteCheck(of: part, isSettled: false, isCalm: false) }

  /// Records the outcome of a check.
  mutating func noteCheck(of part: Int, isSettled: Bool, isCalm: Bool) {
    let (word, bit) = locate(part)
    word.pointee.calm = isCalm ? word.pointee.calm | bit : word.pointee.calm & ~bit
    if !isSettled { word.pointee.pending |= bit }
  }

  /// Begins a tick, and appends the partitions to check in ascending order.
  mutating func takeDue(into list: inout [Int]) {
    calmClass = (calmClass + 1) % Self.calmTicks
    for index in words.indices {
      let due = words[index].pending & (~words[index].calm | Self.firstClass << UInt64(calmClass))
      words[index].pending &= ~due
      Self.append(due, index, to: &list)
    }
  }

  /// Appends the partitions that were written since the last call.
  mutating func takeChanged(into list: inout [Int]) {
    for index in words.indices { Self.append(exchange(&words[index].changed, with: 0), index, to: &list) }
  }

  private static func append(_ bits: UInt64, _ index: Int, to list: inout [Int]) {
    var rest = bits
    while rest != 0 {
      list.append(64 &* index &+ rest.trailingZeroBitCount)
      rest &= rest &- 1
    }
  }
}
