import Testing
import Wire

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import ServerWire
@testable import Topology

/// Which file a cluster starts with, among real control planes.
@Suite struct StartSurveyTests {
  private func state(_ number: Int, _ file: SnapshotRank, known: SnapshotRank, keepers: [Int]) -> Inventory {
    var state = Inventory()
    (state.directory, state.file, state.known) = (UInt64(number + 1), file, known)
    state.keepers = keepers.map { Inventory.Keeper(directory: UInt64($0 + 1), name: "n\($0)") }
    return state
  }

  private func start(_ state: Inventory, in group: inout ControlGroup) {
    group.start()
    group.nodes.last!.offer(state, now: group.now)
  }

  @Test("an operator's word at one node ends the wait of all")
  func forced() {
    var group = ControlGroup()
    for number in 0..<2 { start(state(number, rank, known: rank, keepers: [0, 1, 2]), in: &group) }
    group.run(milliseconds: 10_000)
    #expect(group.nodes.map(\.waiting) == [.keepers(["n2"]), .keepers(["n2"])])
    group.nodes[1].stopWaitingForData(now: group.now)
    #expect(group.run { $0.nodes.allSatisfy { $0.topology?.memberCount == 2 } })
  }

  @Test("a slow start does not shorten the wait for the other keepers of a final snapshot")
  func slowStart() {
    var group = ControlGroup()
    let final = SnapshotRank(generation: 7, time: .max)
    start(state(0, final, known: rank, keepers: [0, 1]), in: &group)
    group.now += 5_000 * ClusterSettings.millisecond
    group.run(milliseconds: 1_900)
    #expect(group.nodes[0].waiting == .keepers(["n1"]))
    group.run(milliseconds: 200)
    #expect(group.nodes[0].hasCluster)
  }

  @Test("a journal of this cluster's name is used although the directory was last opened under another one")
  func renamedBack() {
    var group = ControlGroup()
    var unverified = state(0, .none, known: rank, keepers: [0])
    (unverified.unread, unverified.isForeign) = (.snapshot(rank), true)
    start(unverified, in: &group)
    var verified = state(0, rank, known: rank, keepers: [0, 1])
    verified.journal = Inventory.Journal()
    group.nodes[0].offer(verified, now: group.now)
    group.run(milliseconds: 5_000)
    #expect(group.nodes[0].waiting == .keepers(["n1"]))
  }

  @Test("a survivor joins a cluster that has continued its run, unless its own branch has served")
  func abandonedBranch() {
    let parent = DataHistory([DataHistory.Run(generation: 7, id: 1)])
    var notes = HelloNotes()
    notes.history = parent.followed(by: DataHistory.Run(generation: 20, id: 2), at: .max)
    let hello = Hello(
      nameHash: 1, isMember: true, isWritten: true, expect: 0, size: 4, index: LogIndex(1), leader: .none,
      leaderAddress: .none, seen: [], notes: notes)
    let obstacles = [true, false].map { isUnserved in
      let branch = SnapshotRank(generation: 8, time: 9)
      var (saved, survey) = (state(0, branch, known: branch, keepers: [0]), StartSurvey())
      (saved.history, saved.journal) = (parent.followed(by: .init(generation: 8, id: 3), at: 9), Inventory.Journal())
      saved.journal?.isUnservedBranch = isUnserved
      survey.update(saved, now: 0)
      return survey.obstacle(toJoining: ClusterID(high: 1, low: 1), hello, from: .none, 1)
    }
    #expect(obstacles == [nil, .otherCluster(.none)])
  }

  @Test(
    "a node that gives up its data joins only when the other seekers have heard of that",
    arguments: [(false, false, true), (true, false, false), (false, true, false)])
  func decisionSpreads(hasHeard: Bool, seesDivergence: Bool, waits: Bool) {
    var notes = HelloNotes()
    notes.history = history([20, 0])
    let hello = Hello(
      nameHash: 1, isMember: true, isWritten: true, expect: 0, size: 3, index: LogIndex(1), leader: .none,
      leaderAddress: .none, seen: [], notes: notes)
    var (saved, survey) = (state(0, rank, known: rank, keepers: [0, 1]), StartSurvey())
    (saved.history, saved.journal) = (history([7, 0]), Inventory.Journal())
    survey.update(saved, now: 0)
    let cluster = ClusterID(high: 1, low: 1)
    #expect(survey.obstacle(toJoining: cluster, hello, from: .none, 1) == .otherCluster(.none))
    var offer = survey.offer(1)!
    (offer.directory, offer.isForced, offer.seesDivergence) = (2, hasHeard, seesDivergence)
    survey.force()
    survey.note(offer, from: NodeID(high: 2, low: 2), .none, 1)
    #expect(survey.obstacle(toJoining: cluster, hello, from: .none, 2) == (waits ? .snapshot(.none) : nil))
  }

  private let rank = SnapshotRank(generation: 7, time: 9)

  @Test(
    "the newest snapshot wins only if it may descend from the other one",
    arguments: [
      ([9, 7, 0], [], true), ([9, 8, 7], [], true), ([9, 0], [1], false), ([9, 5, 0], [1], false),
      ([9], [1], true), ([9, 8], [1], true), ([9], [], false), ([9, 8], [], false),
      (Array((8...18).reversed()), [1], true), (Array((8...19).reversed()), [1], false),
    ] as [([UInt32], [Int], Bool)])
  func lineage(newest: [UInt32], keepersOfOlder: [Int], wins: Bool) {
    var group = ControlGroup()
    let newer = SnapshotRank(generation: newest[0], time: .max)
    var states = [state(0, rank, known: rank, keepers: keepersOfOlder), state(1, newer, known: newer, keepers: [1])]
    (states[0].history, states[1].history) = (history([7, 5, 0]), history(newest))
    for state in states { start(state, in: &group) }
    group.run(milliseconds: 10_000)
    #expect(group.nodes.allSatisfy { $0.hasCluster == wins })
    // Only the holder of the newest snapshot knows its whole history.
    let judge = group.nodes[newest.count > SnapshotOffer.maximumLineage ? 1 : 0]
    if !wins { #expect(judge.waiting?.sentence.contains("different history") == true) }
  }

  private func history(_ generations: [UInt32], id: UInt32 = 1, end: UInt64 = .max) -> DataHistory {
    DataHistory(
      generations.map {
        DataHistory.Run(generation: $0, id: $0 == generations.last ? 0 : id, end: $0 == rank.generation ? end : .max)
      })
  }

  @Test("nor if it is from an earlier run of a directory that has forgotten the other one's run")
  func forgottenAncestry() {
    var group = ControlGroup()
    let newer = SnapshotRank(generation: 17, time: .max)
    var states = [state(0, rank, known: rank, keepers: [1]), state(1, newer, known: newer, keepers: [1])]
    states[0].history = history([7, 0])
    states[1].history = history((8...20).reversed()).ancestry(of: newer.generation)
    for state in states { start(state, in: &group) }
    group.run(milliseconds: 10_000)
    #expect(group.nodes.allSatisfy { !$0.hasCluster })
    #expect(group.nodes[1].waiting?.sentence.contains("different history") == true)
  }

  @Test(
    "nor if it left the other one's run earlier, or comes from another run of that generation",
    arguments: [(1, 9, true), (1, 8, false), (2, 9, false)] as [(UInt32, UInt64, Bool)], [true, false])
  func fork(_ run: (id: UInt32, end: UInt64, wins: Bool), isVerified: Bool) {
    var group = ControlGroup()
    let newer = SnapshotRank(generation: 9, time: .max)
    var states = [state(0, rank, known: rank, keepers: []), state(1, newer, known: newer, keepers: [1])]
    (states[0].history, states[1].history) = (history([7, 0]), history([9, 7, 0], id: run.id, end: run.end))
    if !isVerified {
      (states[0].file, states[0].unread, states[0].unverifiedTime) = (.none, .snapshot(rank), rank.time)
    }
    for state in states { start(state, in: &group) }
    group.run(milliseconds: 10_000)
    #expect(group.nodes.allSatisfy { $0.hasCluster == run.wins })
  }

  /// Three nodes with the same file, in a cluster that none of them has started to restore.
  private func foundedToRestore() -> ControlGroup {
    var group = ControlGroup()
    for number in 0..<3 { start(state(number, rank, known: rank, keepers: [0, 1, 2]), in: &group) }
    group.run(milliseconds: 10_000)
    return group
  }

  private func claim(by node: ControlPlane) -> TopologyCommand? {
    ClusterView(node).claim(rank, SnapshotOrigin(time: 0))
  }

  @Test("a restore does not start while a partition has only its owner", arguments: [true, false])
  func singleCopy(isPlaced: Bool) {
    let node = foundedToRestore().nodes[0]
    #expect(claim(by: node) != nil)
    let owner = node.topology!.partitions[5].owner!
    node.topology!.partitions[5].synced = [owner]
    if !isPlaced { node.topology!.partitions[5].replicas = [] }
    #expect(claim(by: node) == nil)
    #expect(ClusterView(node).awaitedData?.hasPrefix("The restore has not started yet.") == true)
  }

  @Test("abandoning a restore survives other requests and the loss of the leader")
  func abandoning() {
    var group = foundedToRestore()
    let leader = group.nodes.firstIndex { $0.leader == $0.id }!
    let node = group.nodes[(leader + 1) % 3]
    group.dead = [leader]
    node.stopWaitingForData(now: group.now)
    node.request(.setStorage(node.id, MemberStorage(directory: 9)), now: group.now)
    #expect(group.run { _ in node.topology?.isRestoring == false })
  }

  @Test("a request to abandon a restore expires when a node starts to restore")
  func overtaken() throws {
    var group = foundedToRestore()
    let leader = group.nodes.firstIndex { $0.leader == $0.id }!
    let node = group.nodes[(leader + 1) % 3]
    group.nodes[leader].propose(try #require(claim(by: group.nodes[leader])), group.now)
    node.stopWaitingForData(now: group.now)
    #expect(group.run { _ in node.topology?.restorer != nil })
    group.dead = [leader]
    group.run(milliseconds: 10_000)
    #expect(node.topology?.awaitsRestorer == true)
  }

  @Test("a restore is claimed once, taken over only with the same file, and survives the topology's bytes")
  func claims() throws {
    let members = (0..<2).map { Member(id: ControlGroup.id($0), peer: ControlGroup.address($0)) }
    let id = ClusterID(level: 2, wall: 1_800_000_000_000, random: (1 << 20, 2), restores: true)
    var topology = Topology(founding: id, copies: 3, members: members, voters: [members[0].id], index: LogIndex(1))
    func apply(_ command: TopologyCommand) throws -> Bool {
      #expect(try TopologyCommand(decoding: command.encoded()) == command)
      let changed = topology.apply(command, at: topology.index.next)
      #expect(try Topology(decoding: topology.encoded()).agreesBesidesEntries(with: topology))
      return changed
    }
    func claim(_ node: Int, time: UInt64) -> TopologyCommand {
      let rank = SnapshotRank(generation: .max - 1, time: time)
      return .recover(.claim(members[node].id, Recovery.Source(rank: rank, time: 5, isLossless: true)))
    }
    let steps: [(TopologyCommand, Bool)] = [
      (.markWritten, false), (claim(0, time: 1), true), (claim(1, time: 1), false), (.recover(.abandon), false),
      (.recover(.progress(members[0].id, percent: 40)), true), (.setState(members[0].id, .down), true),
      (.recover(.finish(members[0].id, isComplete: true)), false), (claim(1, time: 2), false),
      (claim(1, time: 1), true), (.recover(.finish(members[1].id, isComplete: true)), true),
      (.setStorage(members[1].id, MemberStorage(directory: 9, finalSnapshot: .saved)), true),
      (.raiseEpochs(Epoch(77)), true), (.raiseEpochs(Epoch(77)), false), (.markWritten, true),
      (claim(1, time: 1), false), (.dissolve(ClusterID(high: 1, low: 1)), false),
    ]
    for (command, changes) in steps { #expect(try apply(command) == changes, "\(command)") }
    #expect(topology.takesWrites && topology.generation == .max)
  }
}
