import Wire

// How many copies of each partition there are: what operators say with --replicas, as soon as they agree.

extension Topology {
  /// Members whose word on copies counts: those that are there to stay.
  private var speakers: [Member] { members.compactMap { $0 }.filter { $0.state == .active || $0.state == .joining } }

  /// What all members say that were told a number of copies; nil while they differ, nobody was told one, or one of them
  /// hasn't said anything of itself yet.
  var agreedCopies: UInt8? {
    guard speakers.allSatisfy({ !$0.version.isEmpty }) else { return nil }
    let told = Set(speakers.filter { $0.replicas > 0 }.map { min($0.replicas, UInt8(Topology.maximumCopies)) })
    return told.count == 1 ? told.first : nil
  }

  /// Who was told which number of copies, if not all were told the same: "2 (n1), 3 (n2, n3)".
  package var copyDispute: String? {
    var told: [UInt8: [String]] = [:]
    for member in speakers where member.replicas > 0 {
      told[min(member.replicas, UInt8(Topology.maximumCopies)), default: []].append(member.label)
    }
    guard told.count > 1 else { return nil }
    return told.sorted { $0.key < $1.key }.map { "\($0.key) (\($0.value.sorted().joined(separator: ", ")))" }
      .joined(separator: ", ")
  }
}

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
