import Basics
import Topology
import Wire

/// Keeps the relayed operations of a partition in order when its owner changes.
///
/// A node returns the operations of a partition that it does not own. Later ones would overtake those, and an older
/// value could replace a newer one. So a barrier holds later operations back
///
/// - until the previous owner has replied to all that were sent to it, and
/// - until the new owner, which may not know of the change yet, has accepted the first one.
struct RelayBarriers {
  private struct Barrier {
    /// The operations that may still come back.
    var tokens: [WaitToken] = []
    /// When waiting ends even without a reply, in monotonic milliseconds.
    let deadline: UInt64
    /// Whether it waits for the first operation that was sent to the new owner.
    var isProbe: Bool = false
  }

  private var barriers: [PartitionID: Barrier] = [:]
  /// The link to each partition's owner by the previous topology, as in `Routes`.
  private var owners: [Int] = []
  /// The partitions whose new owner has not accepted an operation yet, and when that is assumed instead.
  private var unconfirmed: Set<PartitionID> = []
  private var unconfirmedUntil: UInt64 = 0
  private var stranded = StrandedWrites()
  private var isEnabled: Bool = true

  @inline(__always) var isEmpty: Bool { barriers.isEmpty && stranded.isEmpty }

  /// Whether new operations of the partition have to wait.
  func blocks(_ partition: PartitionID) -> Bool { barriers[partition] != nil }

  /// The same for operations on a key.
  func blocks(_ key: KeyRef) -> Bool { blocks(key.partition) || stranded.contains(key) }

  /// Notes which of the changed partitions have a new owner, and returns them.
  mutating func adopt(_ routes: borrowing Routes, changed: [Int], now: UInt64, _ limits: Limits) -> Set<PartitionID> {
    if owners.isEmpty { owners = (0..<partitionCount).map { Int(routes.table[$0].owner) } }
    var moved: Set<PartitionID> = []
    for partition in changed where owners[partition] != Int(routes.table[partition].owner) {
      owners[partition] = Int(routes.table[partition].owner)
      moved.insert(PartitionID(UInt16(partition)))
    }
    guard isEnabled, !moved.isEmpty else { return [] }
    unconfirmed = now < unconfirmedUntil ? unconfirmed.union(moved) : moved
    unconfirmedUntil = now + UInt64(limits.linkRefresh)
    for partition in moved { barriers[partition]?.isProbe = false }
    return moved
  }

  /// Blocks each of the moved partitions behind its operations among the `relayed` ones.
  mutating func block(
    _ moved: Set<PartitionID>, behind relayed: [WaitToken], _ postponed: borrowing PostponedOperations, deadline: UInt64
  ) {
    for token in relayed {
      guard let pending = postponed.find(token), pending.pointee.kind.isOrdered, !pending.pointee.isRelayedPoll,
        moved.contains(pending.pointee.partition)
      else { continue }
      barriers[pending.pointee.partition, default: Barrier(deadline: deadline)].tokens.append(token)
    }
  }

  /// Blocks the keys of the writes to moved partitions that have no reply yet.
  mutating func blockKeys(
    of moved: Set<PartitionID>, in frames: [UnsafeMutablePointer<LinkFrame>],
    _ postponed: borrowing PostponedOperations, deadline: UInt64
  ) {
    for frame in frames {
      for position in 0..<frame.pointee.count where !frame.pointee.entries[position].isDone {
        let entry: LinkFrame.Entry = frame.pointee.entries[position]
        guard let pending = postponed.find(entry.token), pending.pointee.kind.isOrdered, pending.pointee.kind.isWrite,
          pending.pointee.kind != .send, moved.contains(pending.pointee.partition)
        else { continue }
        let record: RecordView = OperationView(frame.pointee.base + Int(entry.offset)).record
        stranded.add(entry.token, KeyRef(record, hash: record.hash), deadline: deadline)
      }
    }
  }

  /// Whether `probe` has to be told of relayed operations.
  @inline(__always)
  func wantsProbes(now: UInt64) -> Bool { now < unconfirmedUntil }

  /// Blocks the partition behind an operation that is being relayed, unless its owner has accepted one before.
  mutating func probe(with operation: UnsafePointer<Operation>, _ token: WaitToken, deadline: UInt64) {
    let partition: PartitionID = operation.pointee.key.partition
    guard unconfirmed.contains(partition), !blocks(partition), operation.pointee.kind.isOrdered else { return }
    // Any copy answers a local read. A new owner keeps a cache's writes waiting until older leases have ended.
    let needsOwner: Bool =
      operation.pointee.kind.isWrite || operation.pointee.hasOptions && operation.pointee.options.readLevel != .local
    guard needsOwner, !operation.pointee.key.isCached else { return }
    barriers[partition] = Barrier(tokens: [token], deadline: deadline, isProbe: true)
  }

  /// Lifts all barriers for good. A node that shuts down holds no operations, so it would have to refuse them.
  mutating func disable() { (barriers, stranded, unconfirmedUntil, isEnabled) = ([:], StrandedWrites(), 0, false) }

  /// Removes the barriers whose operations have all been answered or returned, or whose time is over. Returns whether
  /// there were any.
  mutating func lift(_ postponed: borrowing PostponedOperations, now: UInt64) -> Bool {
    let count: Int = barriers.count
    for (partition, barrier) in barriers {
      let isPending: Bool = barrier.tokens.reversed().contains { postponed.find($0)?.pointee.reason == .relay }
      guard !isPending || now >= barrier.deadline else { continue }
      barriers[partition] = nil
      if barrier.isProbe, postponed.find(barrier.tokens[0])?.pointee.reason != .owner { unconfirmed.remove(partition) }
    }
    return stranded.removeFinished(postponed, now: now) || barriers.count < count
  }
}
