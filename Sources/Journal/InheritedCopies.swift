import Topology
import Wire

/// The copies that earlier processes have left in a journal.
///
/// A seal says that every copy has all writes that its member acknowledged. A process that stops in an orderly way can
/// vouch only for its own copies, so it leaves the journal unsealed while the cluster needs those of a crashed one.
struct InheritedCopies {
  /// This process.
  private let node: NodeID
  /// Whether an earlier process may have lost its last writes.
  private let followCrash: Bool
  /// The members in the inherited manifest. Others can have the same journal ID only through a cloned directory, or if
  /// they crashed before their first manifest.
  private let formerMembers: [NodeID]

  init(_ contents: JournalContents, hasSegments: Bool, node: NodeID) {
    (self.node, followCrash) = (node, hasSegments && !contents.isSealed)
    formerMembers = contents.manifest?.topology.members.compactMap { $0?.id } ?? []
  }

  /// Whether a predecessor that has crashed still counts as a holder of some partition.
  func areIncomplete(in topology: Topology, journal: NodeID) -> Bool {
    followCrash
      && topology.members.indices.contains { slot in
        guard let member: Member = topology.members[slot], member.journal == journal, member.id != node else {
          return false
        }
        return (member.state == .down || formerMembers.contains(member.id))
          && topology.holdsPartitions(MemberSlot(slot))
      }
  }
}
