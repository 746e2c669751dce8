import Engine
import ServerWire
import Topology
import Wire

extension NodeReport {
  /// Appends the cluster's part of `/metrics`.
  func appendClusterMetrics(to text: inout MetricsText) {
    text.describe("kvd_full_nodes", "gauge", "Nodes that reject writes because their memory is full.")
    text.add("kvd_full_nodes \(fullNodes.count)")
    if let view { appendMetrics(of: view, to: &text) }
    stalledCopies.appendMetrics(to: &text)
    appendFaultMetrics(to: &text)
    view?.appendSnapshotMetrics(to: &text)
  }

  /// Appends when and how the cluster was founded. Together these show a restart that lost all data.
  private func appendOrigin(of topology: Topology, to text: inout MetricsText) {
    text.describe(
      "kvd_cluster_founded_timestamp_seconds", "gauge", "Cluster creation time; 0 if created by version 0.1.0.")
    text.add(
      "kvd_cluster_founded_timestamp_seconds \(MetricsText.seconds((topology.cluster.foundingTime ?? 0) &* 1_000_000))")
    let isRestored = topology.isRestoring || topology.recovery.source != nil
    text.describe("kvd_cluster_restored", "gauge", "1 if the cluster was started from saved data.")
    text.add("kvd_cluster_restored \(isRestored ? 1 : 0)")
  }

  private func appendMetrics(of view: ClusterView, to text: inout MetricsText) {
    let gauges: [(String, String, UInt64)] = [
      ("kvd_cluster_quorum", "Whether the node can reach a majority and accepts writes.", hasQuorum ? 1 : 0),
      ("kvd_cluster_leader", "Whether the node leads its cluster.", isLeader ? 1 : 0),
      ("kvd_cluster_term", "The current Raft term.", view.term.rawValue),
      ("kvd_cluster_epoch", "The version of the topology.", view.topology?.version ?? 0),
      ("kvd_cluster_rivals", "Other clusters of the same name that were seen recently.", UInt64(view.rivals.count)),
      (
        "kvd_cluster_partitions_owned", "Partitions that the node owns.",
        UInt64((0..<partitionCount).count { view.topology?.owns(PartitionID(UInt16($0)), node) == true })
      ),
      (
        "kvd_cluster_partitions_stalled", "Partitions that have no owner because their nodes are down.",
        UInt64(view.topology?.stalledCount ?? 0)
      ),
      (
        "kvd_cluster_partitions_short", "Partitions with fewer copies than --replicas specifies.",
        UInt64(view.topology?.shortCount ?? 0)
      ),
      (
        "kvd_cluster_partitions_lost", "Times that a partition restarted empty because all its copies were lost.",
        UInt64(view.topology?.partitions.reduce(0) { $0 + Int($1.losses) } ?? 0)
      ),
      (
        "kvd_cluster_critical_zones", "Zones whose loss would stall partitions.",
        UInt64(ZoneReport.criticalCount(view))
      ),
    ]
    for (name, help, value) in gauges {
      text.describe(name, "gauge", help)
      text.add("\(name) \(value)")
    }
    if let topology = view.topology { appendOrigin(of: topology, to: &text) }
    text.describe("kvd_cluster_members", "gauge", "Members of the cluster by state.")
    for state in [MemberState.joining, .active, .down, .leaving] {
      let count = view.topology?.members.count { $0?.state == state } ?? 0
      text.add("kvd_cluster_members{state=\"\(state)\"} \(count)")
    }
    text.describe("kvd_cluster_health", "gauge", "Other members by health as this node sees them.")
    for state in [HealthState.healthy, .suspected, .unhealthy] {
      text.add("kvd_cluster_health{status=\"\(state)\"} \(view.health.count { $0.state == state })")
    }
    text.describe("kvd_cluster_ignored_datagrams_total", "counter", "Datagrams that were ignored, by reason.")
    for reason in IgnoredReason.allCases {
      text.add("kvd_cluster_ignored_datagrams_total{reason=\"\(reason)\"} \(view.ignored[reason])")
    }
  }
}
