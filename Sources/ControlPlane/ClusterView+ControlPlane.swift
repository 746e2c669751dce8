import Basics
import ServerWire
import Topology
import Wire

extension ClusterView {
  /// Captures the current state of a control plane.
  ///
  /// - Parameter earlier: the previous view, if any.
  package convenience init(
    _ control: borrowing ControlPlane, after earlier: ClusterView? = nil, departure: Departure? = nil,
    isStopping: Bool = false, progress: NodeProgress = NodeProgress()
  ) {
    let topology = control.topology
    let health = (control.membership?.all ?? []).map {
      Health(id: $0.id, state: $0.state, failedAttempts: $0.failedAttempts)
    }
    let clockError = control.clock.error / 1000
    let reportsClock = topology.map { $0.level > 0 } == true && clockError.magnitude >= 10
    let permitsEncryptedLinks = control.knownLevel >= Feature.encryptedLinks.level
    let isOutdated = !control.hasCluster && control.discovery.outdatedBy != nil
    let isLeaving = control.isLeaving || isStopping
    self.init(
      identity: control.identity, cluster: control.cluster, topology: topology,
      permitsEncryptedLinks: permitsEncryptedLinks, term: control.standing.term, role: control.standing.role,
      leader: control.standing.leader, health: health, faults: control.faults, rivals: control.rivals.all,
      remnants: control.remnants, waiting: control.waiting, outsider: control.outsider, ignored: control.ignored,
      isOutdated: isOutdated, snapshots: control.discovery.snapshots, saving: control.saving,
      restoreObstacle: control.restoreObstacle, clockError: reportsClock ? clockError : 0, isLeaving: isLeaving,
      departure: departure, progress: progress, after: earlier)
  }

  /// Whether a new view could differ decisively from this one. This is cheap, whereas making a view takes time for each
  /// member.
  package func mayBeOutdated(by control: borrowing ControlPlane) -> Bool {
    let (standing, version, id) = (control.standing, control.topologyVersion, control.cluster)
    let isLeaving = control.isLeaving
    return topologyVersion == nil || cluster != id || topologyVersion != version || term != standing.term
      || role != standing.role || leader != standing.leader || self.isLeaving != isLeaving
  }
}

extension ControlPlane {
  /// Whether the active members should have more voters than they do, and this node could be one.
  package var isVoteDue: Bool {
    guard let topology, !topology.voters.contains(id) else { return false }
    let active = topology.members.count { $0?.state == .active }
    let voting = topology.voters.filter { topology.member($0)?.state == .active }
    let seats: Int = VoterZones(topology, fit: voting).voterCount(atMost: Planner.voterCount(active))
    return voting.count < max(seats, Int(topology.writeFloor))
  }

  /// Until when this node may act as an owner, by the clock of `receive` and `tick`: 0 for not at all, `.max` as long
  /// as nobody else votes. Whoever acts by it asks its own clock. See `holdsLease`, which is the same as a question.
  package func leaseEnd(_ now: UInt64) -> UInt64 {
    guard restart == nil, parts.hasTopology, parts.hasRaft else { return 0 }
    return parts.raft.leaseBound(now)
  }
}
