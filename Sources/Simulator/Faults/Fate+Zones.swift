import Basics
import ControlPlane
import Topology
import Wire

/// The state of a run in which whole zones fail. It repeats three phases: the cluster settles; nodes join and leave;
/// then all hosts of one zone crash or are cut off, often in the middle of those moves.
struct ZoneOutages {
  enum Phase {
    case settling
    case moving(until: UInt64)
    /// `cut` is the network partition, or nil if the hosts crashed.
    case outage(zone: String, cut: Int?, until: UInt64)
  }

  var phase = Phase.settling
  /// When the cluster was last seen unsettled.
  var unsettled: UInt64 = 0
  /// When a node was last told to leave.
  var lastLeave: UInt64 = 0
  /// When each partition last accepted writes during the current outage.
  var writable: [UInt64] = []

  /// How long a failover may take if the leader fails too: an election with one split vote, and then a full lease.
  static var failover: UInt64 { 3 * World.second }
}

extension SimulationOptions {
  /// Whole nodes in three or four zones, often of unequal size, with 3 or 5 copies. Zones fail, and nothing else does.
  package static func zoneOutages(_ seed: UInt64) -> SimulationOptions {
    var chance = Chance(seed: seed ^ 0x20E5)
    let layouts = ["aabbcc", "abcabc", "abc", "aabbc", "abcccc", "aaabbc", "aaabbbccc", "aabcdd"]
    let layout = layouts[Int(seed % UInt64(layouts.count))].map(String.init)
    var options = calmWhole(hosts: layout.count, seconds: 16, seed: seed)
    options.latecomers = chance.below(3)
    options.zones = layout + (0..<options.latecomers).map { _ in layout[chance.below(layout.count)] }
    options.losesZones = true
    options.settings.expect = layout.count
    options.settings.copies = chance.permille(500) ? 3 : 5
    options.delay = chance.permille(500) ? 200...2000 : 1000...5000
    options.darkness = 500
    return options
  }

  /// Puts the hosts into one to four zones at random. In some seeds a few hosts have no zone.
  package mutating func addZones() {
    var chance = Chance(seed: seed ^ 0x20E6)
    let names = ["a", "b", "c", "d"].prefix([1, 2, 3, 3, 3, 4][chance.below(6)]) + (chance.permille(300) ? [""] : [])
    zones = (0..<hosts + latecomers).map { _ in names[chance.below(names.count)] }
  }
}

extension World {
  private var running: [Int] { hosts.indices.filter { hosts[$0].isUp } }

  /// Whether a host's zone has crashed. No node can start there until the zone is back.
  func isInFailedZone(_ number: Int) -> Bool {
    guard !isHealing, case .outage(let zone, nil, _) = outages.phase else { return false }
    return options.zones[number] == zone
  }

  /// Called ten times a second until the faults end.
  mutating func advanceOutages() {
    switch outages.phase {
    case .settling:
      guard let leader, hosts[leader].control!.isWritten == true, checker.missing(running, hosts, now) == nil else {
        outages.unsettled = now
        return
      }
      // Newcomers get their copies after a delay. A cluster that isn't spread by then is left to the checks.
      let isSpread = Checker.crowding(in: hosts[leader].control!.topology!) == nil
      guard isSpread || now > outages.unsettled + 2 * options.settings.placementDelay else { return }
      outages.phase = .moving(until: now + chance.below(4 * World.second))
      checkSpread(leader)
      startMove()
    case .moving(let until):
      if chance.permille(200) { startMove() }
      guard let leader, now + ZoneOutages.failover < faultsEnd else { return }
      let isMoving = hosts[leader].control!.topology!.partitions.contains { $0.synced.count > $0.replicas.count }
      if now >= until || isMoving && chance.permille(150) { loseZone(leader: leader, isMoving: isMoving) }
    case .outage(let zone, let cut, let until):
      checkService(without: zone)
      guard now >= until else { return }
      trace.add(now, "", "zone \(zone) is back")
      if let cut { network.end(cut) }
      for number in hosts.indices where options.zones[number] == zone && hosts[number].incarnation > 0 {
        if !hosts[number].isUp, !hosts[number].isRetired { revive(number, within: World.second) }
      }
      outages.unsettled = now
      outages.phase = .settling
    }
  }

  /// Starts a host that has left again, or has one leave that isn't the last of its zone. Most come back at once.
  private mutating func startMove() {
    let number = chance.below(hosts.count)
    if hosts[number].isRetired {
      hosts[number].isRetired = false
      return revive(number, within: 1_000_000)
    }
    let staying = running.filter {
      let control = hosts[$0].control!
      return options.zones[$0] == options.zones[number] && !hosts[$0].isSignalled
        && control.topology?.member(control.id)?.state == .active
    }
    guard staying.count > 1, staying.contains(number) else { return }
    outages.lastLeave = now
    signal(number)
  }

  private mutating func loseZone(leader: Int, isMoving: Bool) {
    let zone = options.zones[chance.below(options.hosts)]
    let lost = hosts.indices.filter { options.zones[$0] == zone }
    // Voters change one at a time, so for a moment their number is even, and one zone may have half of them.
    // It has more if a voter has just left, and the newcomer that is to replace it has not caught up yet.
    let isReplacing = now < outages.lastLeave + World.second / 2
    let ids = lost.compactMap { hosts[$0].control?.id }
    for number in running {
      let voters = hosts[number].control!.voters
      let share = 2 * voters.count(where: ids.contains)
      if !voters.isEmpty, share == voters.count || share > voters.count && isReplacing { return }
    }
    report.faults.zoneLosses += 1
    if isMoving { report.faults.zoneLossesInMoves += 1 }
    if lost.contains(leader) { report.faults.zoneLossesWithLeader += 1 }
    var cut: Int?
    if chance.permille(500) {
      trace.add(now, "", "zone \(zone) is cut off")
      let others = hosts.indices.filter { !lost.contains($0) }
      cut = network.begin(lost.flatMap { one in others.flatMap { [(from: one, to: $0), (from: $0, to: one)] } })
    } else {
      trace.add(now, "", "zone \(zone) fails")
      for number in lost where hosts[number].isUp { kill(number) }
    }
    outages.writable = [UInt64](repeating: now, count: partitionCount)
    outages.phase = .outage(
      zone: zone, cut: cut, until: now + ZoneOutages.failover + (1 + chance.below(4)) * World.second)
  }

  /// While only planned moves happen, no zone may be a majority of any partition in any version of the topology.
  mutating func checkSpread(_ leader: Int) {
    guard case .moving = outages.phase, let topology = hosts[leader].control?.topology,
      let exposure = Checker.exposure(in: topology)
    else { return }
    checker.violate(.survivesZoneLoss, exposure, now)
  }

  /// Each partition must get an owner with a lease and a majority of its copies outside the zone, in time and without
  /// declaring a loss. The clients' histories show that no confirmed write is missing.
  private mutating func checkService(without zone: String) {
    for number in running where options.zones[number] != zone {
      let control = hosts[number].control!
      guard let topology = control.topology, let machine = hosts[number].machine else { continue }
      if !control.remnants.isEmpty || topology.partitions.contains(where: { $0.losses > 0 }) {
        checker.violate(.survivesZoneLoss, "\(name(number)) reports lost writes without zone \(zone)", now)
      }
      let isThere = topology.members.map { $0.map { $0.zone != zone } ?? false }
      let clock = hosts[number].clock(now)
      for partition in machine.owned.all(sharedWith: machine.owned) where machine.takesWrites(partition, clock) {
        let entry = topology.partitions[partition]
        if entry.synced.count(where: { isThere[Int($0)] }) > Int(entry.replicationFactor) / 2 {
          report.longestStall = max(report.longestStall, now - outages.writable[partition])
          outages.writable[partition] = now
        }
      }
    }
    if let partition = outages.writable.firstIndex(where: { now > $0 + ZoneOutages.failover }) {
      checker.violate(.survivesZoneLoss, "partition \(partition) takes no writes without zone \(zone)", now)
    }
  }
}
