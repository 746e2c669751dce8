import ControlPlane
import Topology

/// Decides when a node has its share of the copies, votes and disk sets, and so becomes ready.
struct ProgressTracker {
  private(set) var progress = NodeProgress()
  /// As the cores last reported them.
  var resources = LocalFaults.Resources() { didSet { if resources != oldValue { version = nil } } }
  private let readyCopies: Int
  private var hasSeenRestore = false
  /// The topology version of `progress.readiness`, whose computation scans all partitions.
  private var version: UInt64?

  init(readyCopies: Int) { self.readyCopies = readyCopies }

  mutating func update(_ control: ControlPlane, phase: Node.Phase, hasLease: Bool) {
    if exchange(&version, with: control.topologyVersion) != version {
      progress.readiness = readiness(control)
      let own: MemberSlot? = progress.wasReady ? nil : control.topology?.slot(of: control.id)
      progress.awaitsDisk = own.map { !control.topology!.hasDiskShare($0) } ?? false
    }
    switch phase {
    case .restoring: hasSeenRestore = true
    case .serving: if hasLease, !progress.wasReady { progress.wasReady = hasShare && !progress.awaitsDisk }
    case .stopped: progress.hasStopped = true
    case .seeking, .leaving, .saving: break
    }
  }

  private func readiness(_ control: ControlPlane) -> Readiness? {
    guard let topology = control.topology, topology.memberCount > 1, let own = topology.slot(of: control.id) else {
      return nil
    }
    return Readiness(
      topology, own: own, readyCopies: readyCopies, isVoteDue: control.isVoteDue,
      partitionBytes: resources.partitionBytes, isLinked: resources.linked.contains)
  }

  private var hasShare: Bool {
    guard let readiness = progress.readiness, readiness.problem != nil else { return true }
    // After a cold start no node is ready, so none may wait for copies that do not fit or for stalled partitions.
    return hasSeenRestore && (resources.hasFullNode || readiness.stalled > 0) && readiness.reachesPossibleOwners
  }
}
