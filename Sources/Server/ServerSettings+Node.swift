import Basics
import CommandSupport
import ControlPlane
import Node
import Reactor
import ServerWire
import Topology
import Wire

// The options as the node and its control plane take them.
extension ServerSettings {
  /// A control plane that seeks a cluster.
  ///
  /// - Parameter http: where clients reach this node.
  func controlPlane(id: NodeID, http: SocketAddress, peer: SocketAddress) -> ControlPlane {
    var settings = ClusterSettings()
    (settings.expect, settings.isExpectExplicit) = (cluster.expect, cluster.isExpectExplicit)
    settings.copies = cluster.replicas
    settings.evictAfter = UInt64(limits.evictAfter) * ClusterSettings.millisecond
    settings.abandonAfter = UInt64(limits.abandonAfter) * ClusterSettings.millisecond
    if self.peer.isLoopback {
      // Between processes of one machine a beacon takes microseconds and none is lost: as many of them in less time.
      settings.seekerHello /= 4
      settings.settle /= 4
    }
    var identity = NodeIdentity(
      id: id, name: name, clusterName: cluster.name, http: PeerAddress(http))
    identity.memory = UInt32(clamping: memory >> 20)
    identity.replicas = cluster.setsReplicas ? cluster.replicas : 0
    identity.version = productVersion
    identity.zone = cluster.zone
    identity.advertised = cluster.advertise.addresses(httpPort: http.port, peerPort: peer.port)
    identity.evicts = eviction == .lru
    let keys = cluster.keys.map { $0.map(BeaconKey.init(secret:)) }
    return ControlPlane(
      identity, settings: settings, key: keys[0], otherKeys: Array(keys.dropFirst()),
      now: Clock.monotonic(), wall: Clock.realtime() / 1_000_000)
  }

  var node: NodeSettings {
    var settings = NodeSettings()
    settings.leaveDelay = limits.leaveDelay
    settings.leaveTimeout = limits.leaveTimeout > 0 ? UInt64(limits.leaveTimeout) * 1_000_000 : nil
    settings.exitWhenIsolated = cluster.exitWhenIsolated.map { $0 * 1_000_000 }
    settings.readyCopies = limits.readyCopies
    settings.snapshotInterval = snapshotEvery
    return settings
  }
}

extension ServerSettings {
  var budgetPlan: BudgetPlan { BudgetPlan(memory: memory, layout, hasJournal: dataDirectory != nil) }
}
