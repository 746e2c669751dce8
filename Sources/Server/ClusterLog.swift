import Basics
import ControlPlane
import Node
import Reactor
import ServerWire
import Topology
import Wire

/// Log lines about the cluster: one for each event, with a `type`, the node it is `from`, and what it is about.
struct ClusterLog {
  private let sink: LogSink
  private let identity: NodeIdentity

  init(_ sink: LogSink, _ identity: NodeIdentity) {
    self.sink = sink
    self.identity = identity
  }

  /// Writes a line of the node.
  func write(_ entry: LogLine) { line(entry.level, entry.message, entry.type, entry.fields) }

  /// Writes an event of the control plane.
  func write(_ event: ClusterEvent, _ control: borrowing ControlPlane) {
    func name(_ id: NodeID?) -> String {
      guard let id else { return "" }
      if id == identity.id { return identity.name }
      return control.topology?.member(id)?.label ?? id.short
    }
    switch event {
    case .founded(let cluster, let members):
      line(.notice, "founded a cluster", "FOUNDED", [("cluster", "\(cluster)"), ("members", "\(members)")])
    case .joined(let cluster): line(.notice, "joined a cluster", "JOINED", [("cluster", "\(cluster)")])
    case .leader(nil, let term): line(.notice, "no leader", "LEADER", [("term", "\(term.rawValue)")])
    case .leader(let leader, let term):
      line(
        .notice, leader == identity.id ? "this node is the leader" : "another node is the leader", "LEADER",
        [("leader", name(leader)), ("term", "\(term.rawValue)")])
    case .rallied(let count):
      line(
        .warning, "most voters are permanently lost: the remaining members continue", "RALLIED",
        [("voters", "\(count)")])
    case .health(let id, let state):
      line(
        state == .healthy ? .info : .warning, "member health changed", "HEALTH",
        [("node", name(id)), ("state", "\(state)")])
    case .memberAdded(let id, let label):
      line(
        .notice, "member added", "HELLO",
        [("node", label.isEmpty ? id.short : label), ("id", "\(id)"), ("status", "connecting")])
    case .memberState(let id, let state):
      line(
        .notice, "member state changed", "MEMBER",
        [("node", name(id)), ("id", "\(id)"), ("state", "\(state)"), ("status", ClusterLog.status(state))])
    case .memberRemoved(let id):
      line(.notice, "member removed", "REMOVED", [("node", name(id)), ("id", "\(id)"), ("status", "removed")])
    case .outOfService(let id, let hasStalledCore, let others):
      line(
        .warning, "member taken out of service", "FAULT",
        [
          ("node", name(id)), ("reason", hasStalledCore ? "stalled core" : "failed links"),
          ("unreachable", others.map { name($0) }.joined(separator: ",")),
        ])
    case .voters(let voters):
      line(.info, "voters changed", "VOTERS", [("voters", voters.map { name($0) }.joined(separator: ","))])
    case .level(let level):
      line(.notice, "all nodes support this feature level", "LEVEL", [("level", "\(level)")])
    case .refused(let id, let label, let address):
      line(
        .error, "a node is too old to join this cluster: upgrade it", "REFUSED",
        [("node", label), ("id", "\(id)"), ("address", "\(address)")])
    case .outdated(let level):
      line(
        .error, "this node's version is too old to join its cluster: upgrade it", "OUTDATED",
        [("level", "\(level)"), ("understood", "\(FeatureLevel.current)")])
    case .copies(let count):
      line(.notice, "the number of copies per partition has changed", "REPLICAS", [("replicas", "\(count)")])
    case .copyDispute(let dispute?, let kept):
      line(
        .warning, "nodes were started with different --replicas: the number of copies is unchanged until all agree",
        "REPLICAS", [("replicas", "\(kept)"), ("asked", dispute)])
    case .copyDispute(nil, _): line(.info, "nodes agree on --replicas", "REPLICAS", [])
    case .partitions(let change, let count):
      line(.debug, "partitions changed", "PARTITIONS", [("change", "\(change)"), ("count", "\(count)")])
    case .lost(let count):
      line(
        .error, "partitions restart empty: all nodes that held them are dead or were away for too long", "LOST",
        [("count", "\(count)")])
    case .remnants(let count):
      line(
        .error, "partitions continue with the remaining copies: writes that only dead nodes had are lost", "REMNANT",
        [("count", "\(count)")])
    case .stalled(let count):
      line(
        count > 0 ? .error : .notice,
        count > 0 ? "partitions are unavailable until their nodes return" : "all partitions are available again",
        "STALLED",
        [("count", "\(count)")])
    case .waiting(let waiting): line(.warning, waiting.advice, "WAITING", [])
    case .rival(let cluster, let address):
      line(
        .error, "another cluster of this name was found", "RIVAL",
        [("cluster", "\(cluster)"), ("address", "\(address)")])
    case .lease(let has):
      line(has ? .info : .warning, has ? "accepting writes" : "read-only", "LEASE", [("quorum", "\(has)")])
    case .ignored(let reason, let address, let count):
      // Other clusters on the same network are nobody's fault.
      line(
        reason == .foreign || reason == .misdirected ? .info : .warning, "ignoring datagrams", "IGNORED",
        [("reason", "\(reason)"), ("address", "\(address)"), ("count", "\(count)")])
    case .restarting(let reason): line(.notice, "restarting as a new node", "RESTART", [("reason", "\(reason)")])
    }
  }

  /// How the cluster is connected to a member in this state.
  private static func status(_ state: MemberState) -> String {
    switch state {
    case .joining: "connecting"
    case .active: "connected"
    case .down: "disconnected"
    case .leaving: "disconnecting"
    }
  }

  private func line(_ level: LogLevel, _ message: String, _ type: String, _ fields: [(String, String)]) {
    sink.write(level, message, [("type", type), ("from", identity.name)] + fields)
  }
}
