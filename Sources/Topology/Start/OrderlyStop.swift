import Wire

/// Compares a new cluster with one that stopped in an orderly way, before the journals are loaded. The `StartDecision`
/// then chooses between them and the final snapshot.
package struct OrderlyStop {
  let shortfall: StartFacts.Shortfall
  let attendance: StartFacts.Attendance

  /// - Parameters:
  ///   - journal: this node's; nil if it cannot be used.
  ///   - trustsUnsealed: a planted bug.
  package init(of previous: Topology, in topology: Topology, journal: NodeID?, trustsUnsealed: Bool = false) {
    let stopped: Int = previous.members.count { $0?.state == .leaving }
    attendance = topology.members.count { $0?.state == .active } >= stopped ? .all : .quorum
    var isSealed: [Bool] = []
    var hasLessMemory: Bool = false
    for former in previous.members {
      let member: Member? = topology.members.lazy.compactMap(\.self).first { $0.journal == former?.journal }
      if let member, let former, member.memory < former.memory { hasLessMemory = true }
      isSealed.append(
        member.map { trustsUnsealed || $0.storage.wasSealed && former?.storage.finalSnapshot != .failed } ?? false)
    }
    let hasCopies: Bool =
      previous.isClosed(in: journal) && topology.permits(.diskSets)
      || previous.partitions.allSatisfy { $0.holders.count { isSealed[Int($0)] } >= $0.holdersNeeded }
    shortfall = journal == nil ? .unusableJournal : hasCopies && !hasLessMemory ? .none : .missingCopies
  }
}
