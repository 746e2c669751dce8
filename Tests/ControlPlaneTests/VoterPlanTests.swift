import Testing
import Wire

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import ServerWire
@testable import Topology

@Suite("The plan for the voters")
struct VoterPlanTests {
  /// The steps of leader 0. Each letter is a member, in upper case if it votes: active, new without its copies, down,
  /// leaving with data, emptied and leaving, down and silent, or gone for long.
  private func steps(_ letters: String) -> String {
    let claims: [String: VoterPlan.Claim] = [
      "a": .active, "n": .active, "d": .down, "l": .leavingWithData, "e": .leaving, "s": .down, "g": .down,
    ]
    var all = letters.enumerated().map { number, letter in
      VoterPlan.Contender(
        member: Member(id: Street.id(number), peer: PeerAddress(v4: 1, port: 3100)),
        claim: claims[letter.lowercased()]!,
        isVoter: letter.isUppercase, isHeard: !"Dsg".contains(letter), isEstablished: letter != "n",
        timeInState: letter == "g" ? 9 : 1)
    }
    let topology = Topology(
      founding: ClusterID(level: 4, wall: 1_800_000_000_000, random: (0, 0)), copies: 3, members: all.map(\.member),
      voters: all.filter(\.isVoter).map(\.member.id), index: LogIndex(1))
    let ids = all.map(\.member.id)
    var result = ""
    while result.count < 40, let step = VoterPlan(topology, leader: ids[0], all, isSoleVoterDue: false).nextStep {
      switch step {
      case .add(let id), .remove(let id):
        let index = ids.firstIndex(of: id)!
        all[index].isVoter = step == .add(id)
        result += (all[index].isVoter ? "+" : "-") + "\(index)"
      case .transferLeadership(let id): return result + ">\(ids.firstIndex(of: id)!)"
      }
    }
    return result
  }

  @Test("a silent member becomes the third voter only beside a pair")
  func silentThird() { #expect(steps("AAEs") == "-2+3" && steps("AAAs") == "") }

  @Test("a pair that includes a leaver with data gets a silent third voter too")
  func silentThirdBesideLeaver() { #expect(steps("ALEs") == "-2+3" && steps("ALD") == "") }

  @Test("of several silent members, the one that was heard last gets the seat")
  func longGone() { #expect(steps("AAEgs") == "-2+4") }

  @Test("a replacement gets its vote before a leaver or a silent member loses one")
  func replaces() {
    #expect(steps("AALa") == "+3-2" && steps("AADn") == "+3-2")
    #expect(steps("LLLaaa") == "+3>3")
  }

  @Test("leavers fill the seats until their data has moved, and a pair keeps two")
  func leavers() {
    #expect(steps("AAL") == "" && steps("AAD") == "" && steps("LLL") == "")
    #expect(steps("AAE") == "-2" && steps("AEE") == "-2" && steps("AAEl") == "+3-2")
  }

  @Test("a member that is out of service but heard takes a leaver's seat")
  func outOfService() { #expect(steps("AAEd") == "+3-2" && steps("AAAd") == "" && steps("AADd") == "") }

  @Test("the seats grow only with members that hold their copies")
  func grows() {
    #expect(steps("Aan") == "" && steps("AAAan") == "")
    #expect(steps("Aaa") == "+1+2" && steps("AAAaa") == "+3+4")
  }
}
