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

  /// The directories of a cluster whose keepers were replaced one by one, and that then crashed or closed.
  private func history(_ chance: inout Chance) -> [SavedState] {
    var keepers = Array(0...Int(chance.below(3)))
    var time: UInt64 = 1
    var now: SnapshotRank { SnapshotRank(generation: 7, time: time) }
    var states = keepers.map { state($0, .none, known: now, keepers: keepers) }
    for _ in 0..<chance.below(6) + 1 {
      time += 1
      states[keepers[Int(chance.below(UInt64(keepers.count)))]].file = now
      guard chance.below(2) == 0 else { continue }
      time += 1
      let joined = keepers + [states.count]
      states.append(SavedState())
      for number in joined { states[number] = state(number, states[number].file, known: now, keepers: joined) }
      time += 1
      states[joined.last!].file = now
      time += 1
      keepers = Array(joined.dropFirst())
      for number in keepers { states[number] = state(number, states[number].file, known: now, keepers: keepers) }
    }
    if chance.below(2) == 0 { for number in keepers { states[number].file = SnapshotRank(generation: 7, time: .max) } }
    return states
  }

  @Test("in any order of starts, only the newest snapshot is restored", arguments: 1...25 as ClosedRange<UInt64>)
  func newestWins(seed: UInt64) {
    var chance = Chance(seed: seed)
    var states = history(&chance)
    let newest = states.map(\.file).max()!
    var group = ControlGroup()
    while !states.isEmpty, !group.nodes.contains(where: \.hasCluster) {
      start(states.remove(at: Int(chance.below(UInt64(states.count)))), in: &group)
      group.run(milliseconds: Int(chance.below(4000)))
    }
    #expect(group.run { $0.nodes.allSatisfy { $0.topology?.isRestoring == true } })
    #expect(group.nodes.map(\.discovery.snapshots.best).max() == newest)
    #expect(group.nodes.contains { $0.discovery.snapshots.prefersOwn })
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
