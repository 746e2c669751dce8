import Basics
import Topology
import Wire

/// Chooses the replica in this node's zone for default reads of partitions that the node has no copy of.
///
/// A client reads its own writes on the node that it wrote to. A replica may lag behind a confirmed write, so the read
/// carries the revision of the last write that this node relayed, and a replica without it returns the read. While a
/// write is pending its revision is unknown, and reads follow it to the owner. Only the partition's core knows these
/// writes: it relays all operations on the partition's keys.
struct ZoneReads {
  private struct Partition {
    /// The link to the replica; -1 if there is none, or if the owner is in the zone.
    var link = -1
    var lastWrite: Revision?
    /// Relayed writes in the order of sending. Completed ones are dropped lazily.
    var sentWrites: [WaitToken] = []
    /// Until when reads go to the owner (monotonic milliseconds).
    var ownerUntil: UInt64 = 0
  }

  /// Whether this node has a zone. Nothing else is used otherwise.
  private(set) var isEnabled = false
  private var partitions: [Partition] = []
  private var cluster = UniqueID.none
  /// By link, until when it is avoided (monotonic milliseconds).
  private var avoided: [Int: UInt64] = [:]

  /// Milliseconds after a write during which a replica would probably return the read: records take up to 2 ms longer
  /// to the replicas that the majority didn't need.
  private static var replicationLag: UInt64 { 10 }
  /// Milliseconds for which a replica that returned a read is avoided.
  private static var backoff: UInt64 { 1_000 }

  /// Chooses the replicas of the partitions that changed in a topology.
  mutating func adopt(_ topology: Topology, own: MemberSlot?, changed: [Int], linkOfSlot: [Int], now: UInt64) {
    guard let own, let zone = topology.members[Int(own)]?.zone, !zone.isEmpty else {
      isEnabled = false
      return
    }
    let isNew = !isEnabled || cluster != topology.cluster
    if isNew { partitions = [Partition](repeating: Partition(), count: partitionCount) }
    (isEnabled, cluster) = (true, topology.cluster)
    let isInZone = topology.members.map { $0?.zone == zone && $0?.state == .active }
    for index in isNew ? Array(0..<partitionCount) : changed {
      let entry = topology.partitions[index]
      let isNeeded = !entry.synced.contains(own) && entry.owner.map { !isInZone[Int($0)] } ?? true
      let link = isNeeded ? entry.synced.first { isInZone[Int($0)] }.map { linkOfSlot[Int($0)] } ?? -1 : -1
      // This node may have been the owner, whose own writes aren't noted here.
      if link >= 0, partitions[index].link < 0, !isNew { partitions[index].ownerUntil = now + Self.backoff }
      partitions[index].link = link
    }
  }

  /// The link to the replica that should serve an operation, and the read to send there; nil for the owner.
  func route(
    _ operation: UnsafePointer<Operation>, _ pending: borrowing PostponedOperations, now: UInt64
  ) -> (link: Int, read: Operation)? {
    let partition = operation.pointee.key.partition
    guard operation.pointee.mayStayInZone, let link = link(for: partition, now: now) else { return nil }
    for token in partitions[Int(partition.rawValue)].sentWrites where pending.find(token) != nil { return nil }
    var read = operation.pointee
    if let revision = partitions[Int(partition.rawValue)].lastWrite {
      if !read.hasOptions { read.options = OperationOptions() }
      read.hasOptions = true
      (read.options.hasMinRevision, read.options.minRevision) = (true, revision)
    }
    return (link, read)
  }

  private func link(for partition: PartitionID, now: UInt64) -> Int? {
    let entry = partitions[Int(partition.rawValue)]
    guard entry.link >= 0, now >= entry.ownerUntil, now >= avoided[entry.link] ?? 0 else { return nil }
    return entry.link
  }

  /// Notes a write that this node relays.
  mutating func noteSentWrite(_ token: WaitToken, to partition: PartitionID, _ pending: borrowing PostponedOperations) {
    let index = Int(partition.rawValue)
    var completed = 0
    for sent in partitions[index].sentWrites {
      guard pending.find(sent) == nil else { break }
      completed += 1
    }
    partitions[index].sentWrites.removeFirst(completed)
    partitions[index].sentWrites.append(token)
  }

  /// Notes a write that this node relayed and its owner confirmed.
  mutating func noteWrite(_ revision: Revision, now: UInt64) {
    let index = Int(revision.partition.rawValue)
    partitions[index].ownerUntil = max(partitions[index].ownerUntil, now + Self.replicationLag)
    if let last = partitions[index].lastWrite, (revision.epoch, revision.offset) < (last.epoch, last.offset) { return }
    partitions[index].lastWrite = revision
  }

  /// Notes that a read came back unexecuted. The replica lags, has dropped its copy, or runs 0.3.0, which returns every
  /// read with a revision.
  mutating func noteReturnedRead(of partition: PartitionID, now: UInt64) {
    if let link = link(for: partition, now: now) { avoided[link] = now + Self.backoff }
  }
}

extension OperationKind {
  /// Whether it reads the value of one key, or a part of it.
  @inline(__always) var readsOneKey: Bool { self == .get || self == .pointerGet }
}

extension Operation {
  /// Whether a replica in this node's zone may serve it. Long polls, redirects and reads that name a revision go to the
  /// owner.
  fileprivate var mayStayInZone: Bool {
    guard kind.readsOneKey, !isRelayed, !key.isCached else { return false }
    return !hasOptions || options.readLevel == .local && !options.hasMinRevision && !options.redirects && !mayLongPoll
  }
}
