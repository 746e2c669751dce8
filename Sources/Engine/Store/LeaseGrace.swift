import Topology
import Wire

/// Delays expiry in maps with the setting `lease`, until clients have had time to renew their keys after an outage.
///
/// Only the owner knows of that delay. So such a key is visible on every copy until the owner's tombstone removes it.
struct LeaseGrace {
  /// Milliseconds of grace, by the hash of the map's name.
  private var maps: [UInt64: UInt64] = [:]
  /// When this node last regained its majority, by the cluster's time.
  var resumedAt: UInt64 = 0
  /// By partition: its owner, and since when it has taken writes; `.max` while it takes none.
  private var partitions: [(owner: NodeID?, since: UInt64)] = []
  private var lastTurn: UInt64 = 0

  /// The longest that a lone node sleeps while it has lease maps and keys that expire, in milliseconds.
  static var turnInterval: UInt64 { 250 }

  var isEmpty: Bool { maps.isEmpty }

  /// A lone node has no majority to lose, so only missing turns show that it was paused.
  mutating func noteTurn(now: UInt64) {
    if now > exchange(&lastTurn, with: now) + 3 * Self.turnInterval { resumedAt = now }
  }

  /// Notes that the node's lease has begun or ended. The cluster time may have stepped back for a new lease.
  mutating func resume(at now: UInt64) {
    resumedAt = now
    for index in partitions.indices where partitions[index].since != .max {
      partitions[index].since = min(partitions[index].since, now)
    }
  }

  private static func hash(_ map: UnsafeRawBufferPointer) -> UInt64 { xxh3(map.baseAddress, count: map.count, seed: 0) }

  mutating func removeMaps() { maps = [:] }

  mutating func add(map: UnsafeRawBufferPointer, timeToLive: UInt64) {
    maps[Self.hash(map)] = timeToLive > 0 ? timeToLive : 10_000
  }

  @inline(never)
  func covers(_ map: UnsafeRawBufferPointer) -> Bool { !maps.isEmpty && maps[Self.hash(map)] != nil }

  /// Notes the partitions whose outages have begun or ended. A handover from a working owner is no outage.
  mutating func adopt(_ topology: Topology, own: Range<Int>, now: UInt64) {
    guard topology.maps.contains(where: \.settings.isLease) else {
      partitions = []
      return
    }
    if partitions.isEmpty { partitions = Array(repeating: (nil, .max), count: partitionCount) }
    for index in own {
      let entry: PartitionEntry = topology.partitions[index]
      let owner: Member? = entry.owner.flatMap { topology.members[Int($0)] }
      let hasFailed: Bool = partitions[index].owner.flatMap(topology.member)?.state ?? .down == .down
      let isBlocked: Bool =
        owner?.state ?? .down == .down || topology.isRestoring || topology.isStalled(entry)
        || entry.isActive && !entry.hasWriteQuorum
      if hasFailed || isBlocked { partitions[index].since = .max }
      if !isBlocked, entry.isActive { partitions[index].since = min(partitions[index].since, now) }
      partitions[index].owner = owner?.id
    }
  }

  /// When the owner should remove a record, or look at it again; 0 if it never expires.
  @inline(__always)
  func expiry(of record: RecordView, in partition: PartitionID, now: UInt64) -> UInt64 {
    guard !maps.isEmpty, record.isExpired(at: now) else { return record.expiry }
    return min(extendedExpiry(of: record, in: partition, now: now), now + 1000)
  }

  /// The expiry of a record, including the grace that it has.
  fileprivate func extendedExpiry(of record: RecordView, in partition: PartitionID, now: UInt64) -> UInt64 {
    guard let grace: UInt64 = maps[Self.hash(record.map)] else { return record.expiry }
    let since: UInt64 = max(resumedAt, partitions.isEmpty ? 0 : partitions[Int(partition.rawValue)].since)
    return record.time >= since ? record.expiry : max(record.expiry, min(since, now) + grace)
  }
}

extension Store {
  /// The expiry for a write that keeps that of its key. The new record gets no grace, so it inherits the old one's.
  @inline(never)
  func inheritedExpiry(_ current: UInt64, of key: KeyRef, now: UInt64) -> UInt64 {
    // An earlier write of an atomic batch may have set another expiry.
    guard current != 0, !leases.isEmpty, let record: RecordView = peek(key), record.expiry == current else {
      return current
    }
    return leases.extendedExpiry(of: record, in: key.partition, now: now)
  }

  /// Whether reads treat a record as absent.
  @inline(__always)
  func hasExpired(_ record: RecordView, at now: UInt64) -> Bool {
    record.isExpired(at: now) && !leases.covers(record.map)
  }
}
