import ControlPlane
import Engine
import Topology
import Wire

// Nodes drop their copies of partitions that they no longer hold.

/// Since when an otherwise settled cluster has had a surplus copy, and when that was last seen.
struct SurplusRecord {
  var since: UInt64 = 0
  var seenAt: UInt64?

  /// How long a settled cluster may take to drop all surplus copies: several rounds of requests, after the 5 s for
  /// which a returning node keeps them.
  static var timeout: UInt64 { 10 * World.second }
}

extension Checker {
  /// Whether no node has data of a partition that it gave up. Called for every sample in which the cluster is settled.
  mutating func hasDroppedSurplus(_ core: [Int], _ hosts: [Host], _ now: UInt64) -> Bool {
    guard let copy = core.lazy.compactMap({ Checker.surplusCopy(at: $0, core, hosts) }).first else { return true }
    // Samples are 100 ms apart; after a gap the cluster has settled anew.
    if surplus.seenAt.map({ now - $0 > World.second / 4 }) ?? true { surplus.since = now }
    surplus.seenAt = now
    if now - surplus.since > SurplusRecord.timeout { violate(.dropsSurplus, copy, now) }
    return false
  }

  /// Describes a surplus copy on one host; nil if there is none. Only a partition's owner can release a copy, so this
  /// leaves out partitions whose owner is gone or has another topology, as in a cluster that waits for good.
  private static func surplusCopy(at number: Int, _ core: [Int], _ hosts: [Host]) -> String? {
    guard let machine = hosts[number].machine, let control = hosts[number].control, let topology = control.topology,
      let own = topology.slot(of: control.id)
    else { return nil }
    let peers = core.compactMap { hosts[$0].control }.filter {
      $0.cluster == control.cluster && $0.topology?.index == topology.index
    }
    for (partition, entry) in topology.partitions.enumerated()
    where entry.isActive && !entry.replicas.contains(own) && !entry.synced.contains(own) {
      let seat = machine.core(of: partition)
      guard machine.cores[seat].holdsData(of: partition),
        peers.contains(where: { topology.slot(of: $0.id) == entry.owner })
      else { continue }
      return "n\(number) still has partition \(partition): \(machine.cores[seat].inspect(partition))"
    }
    return nil
  }
}
