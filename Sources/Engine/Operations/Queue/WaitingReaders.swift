import Basics
import Topology
import Wire

/// Reads that wait for data: a change of their key, a message or a revision. Nothing is ordered behind them.
///
/// They are indexed by key, so a write pays only for the readers that it concerns.
struct WaitingReaders: ~Copyable {
  private struct Group {
    /// By the hash of their key; nil for those that any commit wakes.
    var readers: [UInt64?: [HeldOperation]] = [:]
    var count: Int = 0
    /// How many of them have timed out, at most.
    var expired: Int = 0
    /// The partition's log was examined up to this offset.
    var seen: UInt64

    var all: [HeldOperation] { readers.values.joined().sorted { $0.serial < $1.serial } }
  }

  private let anchor: Anchor = Anchor()
  private var groups: [PartitionID: Group] = [:]
  /// Those that are to be tried again, oldest first.
  private var woken: ArraySlice<HeldOperation> = []
  /// Those that wait until this core's copy has a revision.
  var awaitingRevision: [HeldOperation] = []
  /// They are not tried before this time (monotonic nanoseconds).
  private var nextRevisionCheck: UInt64 = 0
  /// The memory of those that wait for a key or a log, or were woken.
  private(set) var bytes: Int = 0

  /// Bytes of log that cost as much to examine as a reader costs to wake.
  private static var bytesPerReader: Int { 4 << 10 }

  deinit {
    for reader in groups.values.flatMap(\.all) + woken + awaitingRevision { reader.deallocate() }
  }

  /// Whether any wait for a key or a log.
  @inline(__always) var isWaiting: Bool { !groups.isEmpty }
  @inline(__always) var hasWoken: Bool { !woken.isEmpty }
  var all: [HeldOperation] { woken + partitions.flatMap { groups[$0]!.all } }
  private var partitions: [PartitionID] { groups.keys.sorted { $0.rawValue < $1.rawValue } }

  /// Keeps a reader until the key with this hash changes, or without one until the next commit.
  mutating func add(_ reader: HeldOperation, key: UInt64?, _ store: borrowing Store) {
    let committed: UInt64 = store.committedOffset(of: reader.partition)
    groups[reader.partition, default: Group(seen: committed)].readers[key, default: []].append(reader)
    groups[reader.partition]!.count += 1
    bytes += reader.footprint
  }

  /// Wakes a reader that has waited elsewhere.
  mutating func wake(_ reader: HeldOperation) {
    woken.append(reader)
    bytes += reader.footprint
  }

  mutating func wakeAll(of partition: PartitionID) { woken += groups.removeValue(forKey: partition)?.all ?? [] }

  mutating func wakeAll(where isAffected: (PartitionID) -> Bool) {
    for partition in partitions where isAffected(partition) { wakeAll(of: partition) }
  }

  /// Wakes the readers of the keys and logs that have new records in a partition.
  @inline(never)
  mutating func wakeChanged(in partition: PartitionID, _ store: borrowing Store) {
    guard var group: Group = groups.removeValue(forKey: partition) else { return }
    let (from, committed): (Offset, UInt64) = (Offset(group.seen + 1), store.committedOffset(of: partition))
    var records: RecordList = RecordList(capacity: 8)
    guard group.seen <= committed, store.removalsKept(from: partition) <= from,
      store.scan(partition, from: from, maximumBytes: group.count * Self.bytesPerReader, into: &records) == nil
    else {
      woken += group.all
      return
    }
    let before: Int = woken.count
    woken += group.readers.removeValue(forKey: nil) ?? []
    for index in 0..<records.count {
      let hash: UInt64 = records[index].isMessage ? KeyRef.log(records[index].map).hash : records[index].hash
      woken += group.readers.removeValue(forKey: hash) ?? []
    }
    (group.count, group.seen) = (group.count - (woken.count - before), committed)
    if group.count > 0 { groups[partition] = group }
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
    groups[partition]?.expired += 1
    guard let old: Group = groups[partition], 2 * old.expired >= old.count else { return }
    var group: Group = Group(seen: old.seen)
    for (key, readers) in old.readers {
      for reader in readers {
        guard postponed.find(reader.token) != nil else {
          bytes -= reader.footprint
          reader.deallocate()
          continue
        }
        group.readers[key, default: []].append(reader)
        group.count += 1
      }
    }
    groups[partition] = group.count > 0 ? group : nil
  }
}

extension HeldOperation {
  fileprivate var footprint: Int { MemoryLayout<Self>.stride + bytes.count }
}
