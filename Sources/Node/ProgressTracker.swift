import ControlPlane
import Topology

/// Decides when a node has its share of the copies, votes and disk sets, and so becomes ready.
struct ProgressTracker {
  private(set) var progress = NodeProgress()
  /// As the cores last reported them.
  var resources = LocalFaults.Resources() { didSet { if resources != oldValue { version = nil } } }
  private let readyCopies: Int
  /// When the node last saw its cluster restoring.
  private var restoredAt: UInt64?
  /// The topology version of `progress.readiness`, whose computation scans all partitions.
  private var version: UInt64?

  /// Nanoseconds for which a resumed cluster waits for its disks.
  private static var diskTimeout: UInt64 { 10_000_000_000 }

  init(readyCopies: Int) { self.readyCopies = readyCopies }

  mutating func update(_ control: ControlPlane, phase: Node.Phase, hasLease: Bool, now: UInt64) {
    if exchange(&version, with: control.topologyVersion) != version {
      progress.readiness = readiness(control)
      let own: MemberSlot? = progress.wasReady ? nil : control.topology?.slot(of: control.id)
      progress.awaitsDisk = own.map { !control.topology!.hasDiskShare($0) } ?? false
    }
    switch phase {
    case .restoring: restoredAt = now
    case .serving:
      if progress.awaitsDisk, areDisksStuck(control, now: now) { progress.awaitsDisk = false }
      if hasLease, !progress.wasReady { progress.wasReady = hasShare && !progress.awaitsDisk }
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

  /// Whether a resumed cluster cannot save a manifest, so that no node would become ready. Its journals still have the
  /// data, no member can be removed, and clients may have to delete keys to free the volumes.
  private func areDisksStuck(_ control: ControlPlane, now: UInt64) -> Bool {
    guard let restoredAt, now >= restoredAt + Self.diskTimeout, let topology: Topology = control.topology,
      topology.isFoundedFromJournals, topology.disks.durableIndex.rawValue == 0
    else { return false }
    return control.saving?.journal?.failure != nil || topology.member(control.id)?.storage.isJournaled == true
  }

  private var hasShare: Bool {
    guard let readiness = progress.readiness, readiness.problem != nil else { return true }
    // After a cold start no node is ready, so none may wait for copies that do not fit or for stalled partitions.
    return restoredAt != nil && (resources.hasFullNode || readiness.stalled > 0) && readiness.reachesPossibleOwners
  }
}
