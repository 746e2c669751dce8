import Topology

// How many copies of each partition there are: what operators say with --replicas, as soon as they agree.

extension ControlPlane {
  /// Has the cluster keep as many copies as its members were told, once they agree.
  func planCopies(_ topology: Topology, _ now: UInt64) {
    guard topology.permits(.copies), let agreed = topology.agreedCopies, agreed != topology.copies else { return }
    propose(.setCopies(agreed), now)
  }

  /// Tells when members were told different numbers of copies, and when they agree again.
  func tellCopies() {
    guard parts.hasTopology, parts.topology.permits(.copies) else { return }
    let dispute = parts.topology.copyDispute
    if dispute != copyDispute { parts.news.effects.append(.event(.copyDispute(dispute, kept: parts.topology.copies))) }
    copyDispute = dispute
  }
}
