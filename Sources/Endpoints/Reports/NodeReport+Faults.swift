import Basics
import Engine
import Topology

// What the probes and status pages say about failed links and stalled cores.
extension NodeReport {
  private var unreachable: [Member] { view?.unreachable ?? [] }

  /// Whether a restart is both necessary and safe: a core is stalled, the cluster has taken over, and this core reaches
  /// enough other members to replace this node's vote and each of its copies.
  var needsRestart: Bool {
    guard !stalledCores.isEmpty, !hasLease, let topology = view?.topology, let own = topology.slot(of: node) else {
      return false
    }
    let present = topology.members.map { $0.map { $0.state == .active && linkStates[$0.id] == .up } ?? false }
    let votes = topology.voters.count { topology.slot(of: $0).map { present[Int($0)] } ?? false }
    return 2 * votes > topology.voters.count && topology.canSpare(own, present: present)
  }

  /// Warnings about this node's links and cores.
  var faultWarnings: [NodeWarning] {
    var warnings: [NodeWarning] = []
    if !stalledCores.isEmpty {
      let cores = stalledCores.map { "core \($0)" }.joined(separator: ", ")
      warnings.append(
        NodeWarning(kind: .fault, reason: "cores", text: "\(nodeName) has stalled threads (\(cores)): restart it."))
    }
    let names = unreachable.map(\.label).sorted()
    if !names.isEmpty {
      let list = names.prefix(8).joined(separator: ", ") + (names.count > 8 ? " and \(names.count - 8) more" : "")
      warnings.append(
        NodeWarning(
          kind: .fault, reason: "links",
          text: "\(nodeName) has no working link to \(list). Unless a thread is stuck there, check firewalls, routes "
            + "and the MTU for TCP connections to the peer port."))
    }
    return warnings
  }

  /// Warns while the cluster keeps members that are down, because it would depend on one node without them.
  var retainedMemberWarnings: [Warning] {
    guard let topology = view?.topology, topology.voters.count > 1 || topology.lacksVotersForFloor,
      topology.stalledCount == 0, hasLease,
      topology.members.count(where: { $0?.state == .active }) < 3
    else { return [] }
    let names = topology.members.compactMap { $0?.state == .down ? $0?.label : nil }.sorted()
    guard !names.isEmpty else { return [] }
    return [
      Warning(
        name: "down",
        text: "Out of service: \(names.joined(separator: ", ")). The loss of another node would stop writes. Repair "
          + "the node. If it is gone for good, start a new one, or run kvd recover --lost NAME.")
    ]
  }

  /// Appends the metrics of links and cores.
  func appendFaultMetrics(to text: inout MetricsText) {
    text.describe("kvd_cluster_failed_links", "gauge", "Members that answer heartbeats but have no working link.")
    text.add("kvd_cluster_failed_links \(unreachable.count)")
    text.describe("kvd_stalled_cores", "gauge", "Cores of this node that have stopped making progress.")
    text.add("kvd_stalled_cores \(stalledCores.count)")
  }
}
