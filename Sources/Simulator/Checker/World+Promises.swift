import Wire

// What the checks of the clients may assume. The mixed mode derives it from the injected faults alone.
extension World {
  /// Whether all confirmed writes must exist, in a single history.
  var promisesData: Bool {
    if let mixed { return mixed.ledger.exceededAt == nil }
    return !options.mayLoseMajority && checker.writtenClusters < 2
  }

  /// The last loss of a partition that the cluster has declared. Only the focused modes accept that as an excuse,
  /// because they shorten `abandonAfter` and crash several nodes.
  func declaredLoss(of partition: Int, _ cluster: ClusterID) -> Lives.Life? {
    mixed == nil ? checker.lives.latest(of: partition, cluster) : nil
  }

  /// The hosts that clients connect to; never empty.
  var clientTargets: [Int] {
    let targets: [Int] = mixed?.deployment.running ?? (isHealing ? core : [])
    return targets.isEmpty ? Array(hosts.indices) : targets
  }
}
