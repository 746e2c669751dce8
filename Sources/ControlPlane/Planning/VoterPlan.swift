import ServerWire
import Topology
import Wire

/// Decides the next change of the voters: how many seats there are, and which members have the best claim to them.
///
/// A replacement is added before the voter that it replaces is removed, so no step tolerates fewer failures.
struct VoterPlan {
  enum Step: Equatable {
    case add(NodeID)
    case remove(NodeID)
    case transferLeadership(to: NodeID)
  }

  /// A member's claim to a seat, the strongest first.
  enum Claim: Comparable {
    case active
    /// It is down and has not asked to leave, so it may return.
    case down
    case leavingWithData
    case leaving
    /// It is joining, dead, or down after it asked to leave.
    case unfit
  }

  /// What the leader knows about a member.
  struct Contender {
    let member: Member
    var claim: Claim
    var isVoter: Bool
    /// Whether it answers the leader, and whether it also has applied the whole log.
    var isHeard: Bool = true
    var isCaughtUp: Bool = true
    /// Whether it has received its copies since it joined.
    var isEstablished: Bool = true
    /// Whether it has been down for `evictAfter`.
    var isExpired: Bool = false
    /// For how many nanoseconds it has been down or leaving.
    var timeInState: UInt64 = 0

    /// Whether it may become a voter. A member that is out of service can vote as long as it is heard.
    var mayTakeSeat: Bool { claim == .down ? isHeard : claim <= .leavingWithData }
  }

  private let leader: NodeID
  private let voters: [Contender]
  private let others: [Contender]
  private let zones: VoterZones
  /// The number of voters that the cluster should have.
  private(set) var seats: Int = 1

  /// - Parameters:
  ///   - contenders: all members, the preferred ones first.
  ///   - isSoleVoterDue: whether the cluster is scaled to its leader, or the leavers yield to it.
  init(_ topology: Topology, leader: NodeID, _ contenders: [Contender], isSoleVoterDue: Bool) {
    self.leader = leader
    voters = contenders.filter(\.isVoter)
    others = contenders.filter { !$0.isVoter }
    zones = VoterZones(topology, fit: voters.filter { $0.claim == .active && $0.isHeard }.map(\.member.id))
    if !isSoleVoterDue { seats = max(seatsForSize, minimumSeats(topology)) }
  }

  /// The largest odd number up to five. It grows only with members that hold their copies.
  private var seatsForSize: Int {
    let active: Int = (voters + others).count { $0.claim == .active && ($0.isVoter || $0.isEstablished) }
    // With two of five down, three voters tolerate another failure and five do not.
    let awaited: Int = active > 3 && voters.contains { $0.claim == .down && !$0.isExpired } ? 1 : 0
    return zones.voterCount(atMost: Planner.voterCount(active + awaited))
  }

  /// A cluster that has had several voters keeps three while members can fill them, and a pair keeps its floor.
  private func minimumSeats(_ topology: Topology) -> Int {
    let floor: Int = Int(topology.writeFloor)
    guard floor > 1 || voters.count > 1 || topology.lacksVoters else { return 1 }
    let available: Int =
      voters.count { $0.claim <= .leavingWithData }
      + others.count(where: \.mayTakeSeat)
    return available >= 3 ? 3 : topology.lacksVoters ? 2 : floor
  }

  /// Nil if the voters are as they should be, if no member is ready for a seat, or if all members are stopping.
  var nextStep: Step? {
    guard (voters + others).contains(where: { $0.claim == .active }) else { return nil }
    if voters.contains(where: { $0.member.id == leader && $0.claim != .active }),
      let successor: Contender = voters.first(where: { $0.claim == .active && $0.isHeard })
    {
      return .transferLeadership(to: successor.member.id)
    }
    return voters.count > seats ? surplus.map(Step.remove) : (addition ?? silentThird).map(Step.add)
  }

  /// A pair tolerates no failure, so even a silent member improves it: it may be back when one of the two fails. The
  /// one that fell silent last is the most likely to return. A leaver needs that third voter too: in a pair it has to
  /// assume that it has yielded.
  private var silentThird: NodeID? {
    guard seats == 2, voters.contains(where: { $0.claim == .active }),
      voters.count(where: { $0.claim == .active || $0.claim == .leavingWithData }) == 2
    else { return nil }
    return others.filter { $0.claim == .down && $0.member.peer != .none }
      .min { $0.timeInState < $1.timeInState }?.member.id
  }

  /// Of the voters without a seat, silent ones go first: the others are needed to commit their removal.
  private var surplus: NodeID? {
    func rank(_ voter: Contender) -> (Claim, Int) {
      (voter.claim, voter.member.id == leader ? 0 : voter.isHeard ? 1 : 2)
    }
    let unseated: [Contender] = voters.sorted { rank($0) < rank($1) }.dropFirst(seats).filter { $0.member.id != leader }
    guard let next: Contender = unseated.last(where: { !$0.isHeard }) ?? unseated.last else { return nil }
    // The leader commits the removal of the second voter alone, so that voter must know the reason first ★.
    guard voters.count > 2 || next.isCaughtUp else { return nil }
    return next.claim == .active && next.isHeard ? zones.surplus(leader: leader) : next.member.id
  }

  private var addition: NodeID? {
    guard let claim: Claim = others.filter(\.mayTakeSeat).map(\.claim).min() else { return nil }
    let healthy: [Contender] = others.filter { $0.claim == claim && $0.isHeard }
    let preferred: Set<NodeID> = Set(zones.preferred(healthy.map(\.member)).map(\.id))
    let ready: [Contender] = healthy.filter { $0.isCaughtUp && preferred.contains($0.member.id) }
    guard let best: Member = (ready.first(where: \.isEstablished) ?? ready.first)?.member else { return nil }
    if voters.count < seats || voters.contains(where: { $0.claim > claim }) { return best.id }
    return claim == .active && voters.allSatisfy(\.isHeard) && zones.isImproved(by: best) ? best.id : nil
  }
}
