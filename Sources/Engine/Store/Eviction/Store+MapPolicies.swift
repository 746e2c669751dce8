import Wire

/// The maps of a store that have a `MapPolicy`.
struct MapPolicies {
  fileprivate var maps: [(name: [UInt8], usage: UnsafeMutablePointer<MapUsage>)] = []
  /// Whether partitions have changed their owner or were reset since the limits were computed.
  var areLimitsStale = false
  /// The smallest quota of a map that evicts.
  fileprivate(set) var smallestQuota = Int.max

  /// The maps that may exceed their quota, so that a turn need not look at the others.
  fileprivate var overQuota: [(name: [UInt8], usage: UnsafeMutablePointer<MapUsage>)] = []
  /// Bytes of the maps that always evict, and of those that never do.
  fileprivate var bytes: (evictable: Int, protected: Int) = (0, 0)
  /// Bytes that were added beyond quotas in this turn. Eviction has to keep up with them.
  fileprivate var growth: Int = 0
  fileprivate var hasEvictingMap: Bool = false

  var isEmpty: Bool { maps.isEmpty }

  /// Records a change in the size of a map.
  fileprivate mutating func count(
    _ change: Int, of name: UnsafeRawBufferPointer, _ usage: UnsafeMutablePointer<MapUsage>
  ) {
    if usage.pointee.policy.evicts == true { bytes.evictable += change }
    if usage.pointee.policy.evicts == false { bytes.protected += change }
    if usage.pointee.ownedBytes > usage.pointee.limit, !exchange(&usage.pointee.isQueued, with: true) {
      overQuota.append((Array(name), usage))
    }
  }

  fileprivate mutating func recount() {
    bytes = (0, 0)
    for (name, usage) in maps { name.withUnsafeBytes { count(usage.pointee.bytes, of: $0, usage) } }
  }
}

// A map's quota is divided equally among its partitions. Each core enforces the sum for those that it owns, so no
// coordination is needed.
extension Store {
  /// Whether keys of maps without a policy may be evicted.
  var evictsByDefault: Bool { isEvictionEnabled && !isEvictionVetoed }

  /// Replaces all policies. The names are those under which keys are stored.
  mutating func setPolicies(_ new: [(name: [UInt8], policy: MapPolicy)]) {
    guard partitionTotal > 0 else { return }
    for (name, usage) in policies.maps {
      (usage.pointee.limit, usage.pointee.isQueued) = (.max, false)
      name.withUnsafeBytes { mapCounts.setPolicy(MapPolicy(), of: $0) }
    }
    policies = MapPolicies()
    policies.areLimitsStale = true
    for (name, policy) in new {
      name.withUnsafeBytes {
        mapCounts.setPolicy(policy, of: $0)
        policies.maps.append((name, mapCounts.usage(of: $0)!))
      }
      if policy.quota > 0, policy.evicts != false { policies.smallestQuota = min(policies.smallestQuota, policy.quota) }
    }
    policies.hasEvictingMap = new.contains { $0.policy.evicts == true }
    evicts = isEvictionEnabled || policies.hasEvictingMap
    hasQuotas = new.contains { $0.policy.quota > 0 }
    hand.barrenAt = nil
    updateIsEvicting()
  }

  /// A store with hardly anything to evict behaves like one that doesn't evict: when it is full, it refuses writes.
  mutating func updateIsEvicting() {
    if policies.areLimitsStale { policies.recount() }
    isEvicting = (evictsByDefault || policies.hasEvictingMap) && evictableBytes >= (liveBytes - victimBytes) / 64
  }

  /// The bytes of the records that may be evicted.
  var evictableBytes: Int {
    evictsByDefault ? liveBytes - victimBytes - policies.bytes.protected - messageBytes : policies.bytes.evictable
  }

  /// Whether the keys of a map may be evicted.
  func mayEvict(from map: UnsafeRawBufferPointer) -> Bool {
    (policies.isEmpty ? nil : mapCounts.usage(of: map)?.pointee.policy.evicts) ?? evictsByDefault
  }

  /// Counts a change in the size of a map's records.
  @inline(never)
  mutating func countBytes(_ change: Int, of map: UnsafeRawBufferPointer, _ p: UnsafeMutablePointer<Partition>) {
    guard let usage: UnsafeMutablePointer<MapUsage> = mapCounts.usage(of: map) else { return }
    let before: Int = usage.pointee.bytes
    usage.pointee.add(change, partition: p - partitions, isOwned: !p.pointee.isPassive)
    guard !policies.isEmpty else { return }
    policies.count(usage.pointee.bytes - before, of: map, usage)
    if usage.pointee.isQueued { policies.growth += max(0, change) }
  }

  /// Throws if a map may not grow by so many bytes. One that evicts makes room at the end of the turn.
  mutating func checkQuota(of key: KeyRef, growth: Int) throws(StoreError) {
    if policies.areLimitsStale { updateLimits() }
    guard let usage = mapCounts.usage(of: UnsafeRawBufferPointer(start: key.map, count: key.mapCount)) else { return }
    let kept = usage.pointee.policy.evicts ?? evictsByDefault ? 0 : usage.pointee.ownedBytes
    if kept + growth > usage.pointee.limit { throw .overQuota }
  }

  private mutating func updateLimits() {
    policies.areLimitsStale = false
    let owned = (0..<partitionTotal).filter { !partitions[$0].isPassive }
    for (name, usage) in policies.maps where usage.pointee.policy.quota > 0 {
      let quota = usage.pointee.policy.quota
      usage.pointee.ownedBytes = owned.reduce(0) { $0 + usage.pointee.bytes(partition: $1) }
      usage.pointee.limit = name.first == KeyRef.atomicMark ? quota : quota * owned.count / partitionCount
    }
    policies.recount()
  }

  /// Evicts from maps that exceed their quota. Returns whether more work waits.
  @inline(never)
  mutating func enforcePolicies(time: UInt64) -> Bool {
    guard !isPassive else { return false }
    if policies.areLimitsStale { updateLimits() }
    var steps: Int = min(1024, 16 + exchange(&policies.growth, with: 0) / 64)
    while let (name, usage) = policies.overQuota.first {
      var laps = 0
      // Two whole laps evict everything that can be evicted.
      while usage.pointee.ownedBytes > usage.pointee.limit, usage.pointee.policy.evicts ?? evictsByDefault, laps < 3 {
        guard steps > 0 else { return true }
        name.withUnsafeBytes { evictForQuota($0, usage, time: time) }
        steps -= 1
        if usage.pointee.cursor == nil { laps += 1 }
      }
      policies.overQuota.removeFirst().usage.pointee.isQueued = false
    }
    return false
  }

  /// Gives the next few keys of a map a second chance (Corbató 1968). It follows the map's index, so the cost does not
  /// depend on other maps.
  private mutating func evictForQuota(
    _ map: UnsafeRawBufferPointer, _ usage: UnsafeMutablePointer<MapUsage>, time: UInt64
  ) {
    var records = RecordList(capacity: 16)
    usage.pointee.cursor = list(
      map: map, prefix: UnsafeRawBufferPointer(start: nil, count: 0),
      from: usage.pointee.cursor ?? ListCursor(partition: PartitionID(0), tag: 0), maximumKeys: 16, maximumSlots: 256,
      now: time, into: &records)
    for index in 0..<records.count where usage.pointee.ownedBytes > usage.pointee.limit {
      let (record, hash) = (records[index], records[index].hash)
      let p = partition(hash)
      guard !p.pointee.isPassive, let slot = slot(p, hash, position(record)) else { continue }
      if slot.pointee & TableLayout.referenced != 0 {
        slot.pointee &= ~TableLayout.referenced
      } else {
        _ = try? drop(p, slot, record, kind: .evict, time: time)
      }
    }
  }

  /// In a map with a quota, a write earns a second chance as a read does.
  @inline(never)
  func markWritten(_ slot: UnsafeMutablePointer<Slot>, _ p: UnsafeMutablePointer<Partition>) {
    guard !p.pointee.isPassive, mapCounts.usage(of: record(of: slot.pointee).map)?.pointee.policy.quota ?? 0 > 0 else {
      return
    }
    slot.pointee |= TableLayout.referenced
  }
}
