import Basics
import Topology
import Wire

/// Reads that wait for data: a change of their key, a message or a revision. Nothing is ordered behind them.
///
/// They are indexed by key, so a write pays only for the readers that it concerns.
struct WaitingReaders: ~Copyable {
  private struct Group {
    /// By the hash of their key, and those that any commit wakes.
    var readers: [UInt64: [HeldOperation]] = [:]
    var unkeyed: [HeldOperation] = []
    var count: Int = 0
    /// How many of them have timed out, at most.
    var expired: Int = 0
    /// The partition's log was examined up to this offset.
    var seen: UInt64

    var all: [HeldOperation] { (unkeyed + readers.values.joined()).sorted { $0.serial < $1.serial } }

    mutating func add(_ reader: HeldOperation, key: UInt64?) {
      if let key { readers[key, default: []].append(reader) } else { unkeyed.append(reader) }
      count += 1
    }
  }

  /// The groups by partition. Every commit looks one up, so this avoids hashing.
  private struct Groups {
    private var slots: [Group?] = []
    private(set) var count: Int = 0

    var partitions: [PartitionID] { slots.indices.filter { slots[$0] != nil }.map { PartitionID(UInt16($0)) } }
    var readers: [HeldOperation] { slots.flatMap { $0?.all ?? [] } }

    mutating func take(_ partition: PartitionID) -> Group? {
      guard count > 0, let group: Group = slots[Int(partition.rawValue)].take() else { return nil }
      count -= 1
      return group
    }

    /// Stores a group that was taken or is new, unless it is empty.
    mutating func put(_ group: consuming Group, _ partition: PartitionID) {
      guard group.count > 0 else { return }
      if slots.isEmpty { slots = [Group?](repeating: nil, count: partitionCount) }
      (slots[Int(partition.rawValue)], count) = (group, count + 1)
    }
  }

  private let anchor: Anchor = Anchor()
  private var groups: Groups = Groups()
  /// Those that are to be tried again, oldest first.
  private var woken: ArraySlice<HeldOperation> = []
  /// Those that wait until this core's copy has a revision.
  var awaitingRevision: [HeldOperation] = []
  /// They are not tried before this time (monotonic nanoseconds).
  private var nextRevisionCheck: UInt64 = 0
  /// When the node has been without a lease for too long, and all must be woken (monotonic nanoseconds).
  var leaseDeadline: UInt64 = .max
  /// The memory of those that wait for a key or a log, or were woken.
  private(set) var bytes: Int = 0

  /// Bytes of log that cost as much to examine as a reader costs to wake.
  private static var bytesPerReader: Int { 4 << 10 }

  deinit {
    for reader in groups.readers + woken + awaitingRevision { reader.deallocate() }
  }

  /// Whether any wait for a key or a log.
  @inline(__always) var isWaiting: Bool { groups.count > 0 }
  @inline(__always) var hasWoken: Bool { !woken.isEmpty }
  var all: [HeldOperation] { woken + groups.readers }

  /// Keeps a reader until the key with this hash changes, or without one until the next commit.
  mutating func add(_ reader: HeldOperation, key: UInt64?, _ store: borrowing Store) {
    let committed: UInt64 = store.committedOffset(of: reader.partition)
    var group: Group = groups.take(reader.partition) ?? Group(seen: committed)
    group.add(reader, key: key)
    groups.put(group, reader.partition)
    bytes += reader.footprint
  }

  /// Wakes a reader that has waited elsewhere.
  mutating func wake(_ reader: HeldOperation) {
    woken.append(reader)
    bytes += reader.footprint
  }

  mutating func wakeAll(of partition: PartitionID) { woken += groups.take(partition)?.all ?? [] }

  mutating func wakeAll(where isAffected: (PartitionID) -> Bool) {
    for partition in groups.partitions where isAffected(partition) { wakeAll(of: partition) }
  }

  /// Wakes the readers of the keys and logs that have new records in a partition.
  @inline(never)
  mutating func wakeChanged(in partition: PartitionID, _ store: borrowing Store) {
    guard var group: Group = groups.take(partition) else { return }
    let (from, committed): (Offset, UInt64) = (Offset(group.seen + 1), store.committedOffset(of: partition))
    var records: RecordList = RecordList(capacity: 8)
    guard group.seen <= committed, store.removalsKept(from: partition) <= from,
      store.scan(partition, from: from, maximumBytes: group.count * Self.bytesPerReader, into: &records) == nil
    else {
      woken += group.all
      return
    }
    let before: Int = woken.count
    if !group.unkeyed.isEmpty { woken += exchange(&group.unkeyed, with: []) }
    for index in 0..<records.count {
      let hash: UInt64 = records[index].isMessage ? KeyRef.log(records[index].map).hash : records[index].hash
      if let readers: [HeldOperation] = group.readers.removeValue(forKey: hash) { woken += readers }
    }
    (group.count, group.seen) = (group.count - (woken.count - before), committed)
    groups.put(group, partition)
  }

  /// The readers that wait for a revision. A few are tried in every turn, and many less often, so that the cost of a
  /// turn does not depend on their number.
  mutating func takeAwaitingRevision(now: UInt64) -> [HeldOperation] {
    guard now >= nextRevisionCheck else { return [] }
    nextRevisionCheck = now + UInt64(awaitingRevision.count / 32) * 100_000
    return exchange(&awaitingRevision, with: [])
  }

  mutating func takeWoken() -> HeldOperation? {
    defer { if woken.isEmpty { woken = [] } }
    bytes -= woken.first?.footprint ?? 0
    return woken.popFirst()
  }

  /// Records that a reader has timed out. Such readers are removed once they are half of their partition's.
  mutating func noteExpiry(in partition: PartitionID, _ postponed: borrowing PostponedOperations) {
    guard var old: Group = groups.take(partition) else { return }
    old.expired += 1
    guard 2 * old.expired >= old.count else { return groups.put(old, partition) }
    var group: Group = Group(seen: old.seen)
    let lists: [(UInt64?, [HeldOperation])] = [(nil, old.unkeyed)] + old.readers.map { ($0.key, $0.value) }
    for (key, readers) in lists {
      for reader in readers {
        guard postponed.find(reader.token) != nil else {
          bytes -= reader.footprint
          reader.deallocate()
          continue
        }
        group.add(reader, key: key)
      }
    }
    groups.put(group, partition)
  }
}
