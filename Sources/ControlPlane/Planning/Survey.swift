import Topology
import Wire

/// The copies of a fenced partition that all members have reported, before a loss is declared or after survivors have
/// elected a leader. A former holder or a learner may have a complete copy that the topology does not list.
struct Survey {
  private let entry: PartitionEntry
  private let view: ControlPlane.View
  /// By slot: where the member's complete copy ends; `.empty` if it has none, and nil until it has replied.
  private var ends: [LogEnd?]

  init(_ entry: PartitionEntry, _ promises: [Promise], _ view: ControlPlane.View) {
    (self.entry, self.view) = (entry, view)
    ends = view.isActive.map { _ in nil }
    for promise in promises { ends[Int(promise.slot)] = promise.end }
  }

  /// Whether every serving member has replied. Rather than start empty, the partition also waits for a member that is
  /// out of service but reachable, unless that member has no copy either.
  func isComplete(hasCandidate: Bool) -> Bool {
    guard ends.indices.allSatisfy({ ends[$0] != nil || !view.isServing(MemberSlot($0)) }) else { return false }
    return hasCandidate || copy(betterThan: nil, hasQuorum: false) != nil
      || !ends.indices.contains { view.isDown[$0] && view.isHeard[$0] && ends[$0] != .empty }
  }

  /// The unlisted member with the furthest log, if that is further than the holders' candidate.
  ///
  /// - Parameter hasQuorum: whether the candidate has everything that was committed in the known epochs. A log that
  ///   ends before the last of them may then contain records that were rolled back, so it wins only if it extends the
  ///   candidate's log ★ (Slot.tla: `ExtendRule`).
  func copy(betterThan candidate: MemberSlot?, hasQuorum: Bool) -> MemberSlot? {
    let held: LogEnd = candidate.flatMap { ends[Int($0)] } ?? .empty
    var best: (slot: MemberSlot?, end: LogEnd) = (nil, held)
    for case (let index, let end?) in ends.enumerated() where end > best.end {
      let slot: MemberSlot = MemberSlot(index)
      let isUsable: Bool = !hasQuorum || end.epoch >= entry.surveyEpoch || held == .empty || end.epoch == held.epoch
      if isUsable, view.isServing(slot), !entry.isHeld(by: slot) { best = (slot, end) }
    }
    return best.slot
  }
}
