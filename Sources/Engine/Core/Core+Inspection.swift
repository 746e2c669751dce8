import Topology
import Wire

// Read-only access for the simulator, the tests and the executable. The engine itself calls none of it.
extension Core {
  /// Bytes of memory used by this core's data.
  package var storedBytes: Int { shard.store.usedBytes }
  /// The tasks that are waiting, in no particular order.
  package var registeredTasks: [any RequestTask] { Array(tasks.all.values) }
  /// Whether all reservations and all bytes in transit have been returned.
  package var holdsNoBuffers: Bool {
    connections.memory.buffers.bytes == 0 && connections.inputBytes == 0 && connections.memory.inspect(\.isEmpty)
      && links.valueBytes == 0 && links.copiedValueBytes == 0
  }
  /// The number of keys on this core.
  package var keyCount: Int { shard.store.count }

  /// Checks this core's links and the other cores' heartbeats, within a turn. Returns whether the monitor's `faults`
  /// have changed.
  package mutating func check(with monitor: inout CoreMonitor, heartbeats: [UInt64]) -> Bool {
    defer { shard.turn.stalls.expect(by: monitor.deadline, now: shard.turn.monotonic) }
    guard monitor.check(links, heartbeats: heartbeats, shard) else { return false }
    samples.stalledCores = monitor.faults.stalledCores
    return true
  }

  /// The state of a core's copy of a partition.
  package struct PartitionState: Equatable, Sendable {
    /// The end of its log.
    package var last: Offset
    /// The last offset known to be on a majority; equal to `last` if nothing is replicated.
    package var committed: Offset
    /// The owner's epoch, or on a follower the promised epoch.
    package var epoch: Epoch
    /// Whether this node is the active owner, regardless of its lease.
    package var isOwner: Bool
    /// The epoch of the last record.
    package var lastEpoch: Epoch
  }

  /// The partition of an ordered log.
  package static func partition(ofLog name: String) -> Int {
    Array(name.utf8).withUnsafeBytes { Int(KeyRef.log($0).partition.rawValue) }
  }

  /// The partition of a key of the default map, or of the given map in mode `cache`.
  package static func partition(of key: String, inCache map: String? = nil) -> Int {
    guard let map else { return Array(key.utf8).withUnsafeBytes { Int(KeyRef($0).partition.rawValue) } }
    let name = [KeyRef.cacheMark] + Array(map.utf8)
    return name.withUnsafeBytes { map in
      Array(key.utf8).withUnsafeBytes { Int(KeyRef(map: map, key: $0).partition.rawValue) }
    }
  }

  /// The partition of all keys of a map in mode `atomic`.
  package static func partition(ofAtomicMap map: String) -> Int {
    let name = [KeyRef.atomicMark] + Array(map.utf8)
    return name.withUnsafeBytes { map in Int(KeyRef(map: map, key: map).partition.rawValue) }
  }

  /// The state of one of this core's partitions.
  package func inspect(_ partition: Int) -> PartitionState {
    let id = PartitionID(UInt16(partition))
    let last = shard.store.nextOffset(of: id).previous
    guard let replicas = shard.replicas else {
      return PartitionState(last: last, committed: last, epoch: Epoch(0), isOwner: false, lastEpoch: Epoch(0))
    }
    let part = partition - shard.partitions.lowerBound
    let owner = replicas[part].owner
    return PartitionState(
      last: last, committed: replicas[part].replica.committed,
      epoch: owner?.epoch ?? replicas[part].replica.promised, isOwner: owner?.isActive == true,
      lastEpoch: replicas[part].replica.end.epoch)
  }

}

extension KeyRef {
  /// The sort key of a partition's table, and so the order of unsorted listings and snapshots.
  package var hashOrder: UInt64 { TableLayout.tag(hash) }
}

extension Shard {
  /// Whether this core has a partition.
  package func executes(_ partition: Int) -> Bool { partitions.contains(partition) }

  /// Whether this core would accept a write to one of its partitions, regardless of the lease.
  package func takesWrites(_ partition: Int) -> Bool {
    guard cluster.owned[partition] != 0 else { return false }
    guard isReplicated else { return true }
    guard let owner = owner(of: PartitionID(UInt16(partition))) else { return false }
    return owner.isActive && owner.successor == nil
  }

  /// The latest record of a key of the map "default": its offset, and the revision that clients see. Nil if there is
  /// none, or if it expires.
  package func lastingRecord(of key: String) -> (offset: Offset, revision: Revision)? {
    Array(key.utf8).withUnsafeBytes {
      let key = KeyRef($0)
      guard let record = store.peek(key), record.isPut, !record.hasExpiry else { return nil }
      return (record.offset, record.tag(in: key.partition))
    }
  }

  /// Describes the owner's view of a partition's copies; nil if this node is not the owner.
  package func account(of partition: Int) -> String? {
    guard let owner = owner(of: PartitionID(UInt16(partition))) else { return nil }
    let last: Offset = store.nextOffset(of: PartitionID(UInt16(partition))).previous
    let followers = owner.followers.map { "\($0.slot) \($0.phase) at \($0.acked.rawValue)" }.joined(separator: ", ")
    return
      "last \(last.rawValue), committed \(owner.committed.rawValue), acknowledged "
      + "\(owner.acknowledged.rawValue), \(owner.pending == nil ? "" : "asks for another set, ")"
      + "\(owner.successor.map { "hands over to \($0), " } ?? "")copies: \(followers)"
  }

  /// Visits the remaining records of a partition's log in order, starting at `first`, each with a digest of its bytes.
  package mutating func visitLog(
    of partition: Int, from first: Offset, _ visit: (Epoch, Offset, UInt64) -> Void
  ) {
    var list = RecordList()
    var next: Offset? = first
    while let from = next {
      list.removeAll()
      next = store.scan(PartitionID(UInt16(partition)), from: from, maximumBytes: 1 << 20, into: &list)
      for index in 0..<list.count {
        let record = list[index]
        visit(record.epoch, record.offset, xxh3(record.base, count: record.length, seed: 0))
      }
    }
  }

  /// A digest of a partition's current keys and values. It is equal on copies that agree.
  package mutating func liveDigest(of partition: Int) -> UInt64 {
    var list = RecordList()
    let id = PartitionID(UInt16(partition))
    _ = store.scan(id, from: Offset(1), maximumBytes: .max, into: &list)
    var latest: [UInt64: UInt64] = [:]
    // A dead value may stay in the log after its tombstone was cleaned away.
    for index in 0..<list.count where store.isNeeded(list[index], of: id) {
      let record = list[index]
      latest[record.hash] = record.hasValue ? xxh3(record.base, count: record.length, seed: 0) : nil
    }
    var sum: UInt64 = 0
    for (key, digest) in latest { sum &+= (key ^ digest) &* 0x9E37_79B9_7F4A_7C15 }
    return sum
  }
}
