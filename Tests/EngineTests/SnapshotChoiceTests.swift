import Testing
import Wire

@testable import Engine

/// Which file a cluster starts with, among real control planes.
@Suite struct SnapshotChoiceTests {
  private func state(_ number: Int, _ file: SnapshotRank, known: SnapshotRank, keepers: [Int]) -> SavedState {
    var state = SavedState()
    (state.directory, state.file, state.known) = (UInt64(number + 1), file, known)
    state.keepers = keepers.map { SavedState.Keeper(directory: UInt64($0 + 1), name: "n\($0)") }
    return state
  }

  private func start(_ state: SavedState, in group: inout ControlGroup) {
    group.start()
    group.nodes.last!.offer(state, now: group.now)
  }

  @Test("an operator's word at one node ends the wait of all")
  func forced() {
    var group = ControlGroup()
    let rank = SnapshotRank(generation: 7, time: 9)
    for number in 0..<2 { start(state(number, rank, known: rank, keepers: [0, 1, 2]), in: &group) }
    group.run(milliseconds: 10_000)
    #expect(group.nodes.map(\.waiting) == [.keepers(["n2"]), .keepers(["n2"])])
    group.nodes[1].stopWaitingForData(now: group.now)
    #expect(group.run { $0.nodes.allSatisfy { $0.topology?.memberCount == 2 } })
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
      return .restore(.claim(members[node].id, Restoration.Source(rank: rank, time: 5, isLossless: true)))
    }
    let steps: [(TopologyCommand, Bool)] = [
      (.markWritten, false), (claim(0, time: 1), true), (claim(1, time: 1), false), (.restore(.abandon), false),
      (.restore(.progress(members[0].id, percent: 40)), true), (.setState(members[0].id, .down), true),
      (.restore(.finish(members[0].id, isComplete: true)), false), (claim(1, time: 2), false),
      (claim(1, time: 1), true), (.restore(.finish(members[1].id, isComplete: true)), true),
      (.setStorage(members[1].id, MemberStorage(directory: 9, finalSnapshot: .saved)), true),
      (.raiseEpochs(Epoch(77)), true), (.raiseEpochs(Epoch(77)), false), (.markWritten, true),
      (claim(1, time: 1), false), (.dissolve(ClusterID(high: 1, low: 1)), false),
    ]
    for (command, changes) in steps { #expect(try apply(command) == changes, "\(command)") }
    #expect(topology.takesWrites && topology.generation == .max)
  }
}
