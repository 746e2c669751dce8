import ServerWire
import Topology
import Wire

/// The recent puts whose values a follower has relayed. It is a cache: a record that it lacks is sent whole.
struct DeltaTable {
  struct Entry {
    let revision: Revision
    let delta: Delta
    /// The member that has the value, and the turn in which that is certain (monotonic nanoseconds).
    let holder: (slot: MemberSlot, turn: UInt64)
  }

  private var entries: [Entry?] = []

  /// Shorter values are cheaper to send whole. Longer ones would take a replica too long to rebuild in one turn.
  @inline(__always) static var valueCounts: ClosedRange<Int> { 512...(1 << 20) }
  private static var capacity: Int { 1024 }

  @inline(__always) var isEmpty: Bool { entries.isEmpty }

  mutating func insert(_ entry: Entry) {
    if isEmpty { entries = [Entry?](repeating: nil, count: Self.capacity) }
    entries[Self.index(entry.revision)] = entry
  }

  func find(_ revision: Revision) -> Entry? {
    guard !isEmpty, let entry: Entry = entries[Self.index(revision)], entry.revision == revision else { return nil }
    return entry
  }

  private static func index(_ revision: Revision) -> Int {
    (Int(revision.partition.rawValue) &* 633 &+ Int(truncatingIfNeeded: revision.offset.rawValue)) & (capacity - 1)
  }
}

/// Bounds the large values that a member has yet to rebuild from deltas. Their few bytes never congest its link, so it
/// would otherwise get more than it can apply in one turn.
struct DeltaWindow {
  private var unacknowledged: [(part: Int, offset: Offset, bytes: Int)] = []
  private var bytes: Int = 0
  /// When they count as lost (monotonic nanoseconds).
  private var deadline: UInt64 = 0

  /// Values up to this size are not counted.
  static var smallValue: Int { 16 << 10 }

  @inline(__always) var isEmpty: Bool { bytes == 0 }
  @inline(__always) var isFull: Bool { bytes >= 1 << 20 }

  mutating func add(_ record: RecordView, of part: Int, now: UInt64) {
    unacknowledged.append((part, record.offset, record.length))
    (bytes, deadline) = (bytes + record.length, now + ReplicationState.tick)
  }

  mutating func acknowledge(_ part: Int, upTo offset: Offset) {
    unacknowledged.removeAll { $0.part == part && $0.offset <= offset }
    bytes = unacknowledged.reduce(0) { $0 + $1.bytes }
  }

  @inline(__always) mutating func expire(now: UInt64) { if !isEmpty, now >= deadline { self = DeltaWindow() } }
}

/// Relayed values whose reply has come before their record, as it can if two nodes have two connections. The record
/// may be a delta that needs the value. This is a cache too: without the value, the stream restarts.
struct RetainedValues {
  private var entries: ArraySlice<(revision: Revision, value: [UInt8])> = []
  private var bytes: Int = 0

  private static var capacity: Int { 2 * DeltaTable.valueCounts.upperBound }

  mutating func insert(_ value: UnsafeRawBufferPointer, for revision: Revision) {
    entries.append((revision, Array(value)))
    bytes += value.count
    while bytes > Self.capacity { bytes -= entries.removeFirst().value.count }
  }

  /// Removes and returns the value of a record.
  mutating func take(_ revision: Revision) -> [UInt8]? {
    guard let index: Int = entries.firstIndex(where: { $0.revision == revision }) else { return nil }
    bytes -= entries[index].value.count
    return index == entries.startIndex ? entries.removeFirst().value : entries.remove(at: index).value
  }

  /// Frees the values whose records have arrived whole.
  mutating func remove(where hasArrived: (Revision) -> Bool) {
    guard bytes > 0 else { return }
    entries = entries.filter { !hasArrived($0.revision) }[...]
    bytes = entries.reduce(0) { $0 + $1.value.count }
  }
}
