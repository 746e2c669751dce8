import Testing
import Wire

@testable import ServerWire
@testable import Topology

@Suite("Eligible copies and the write floor")
struct EligibleCopiesTests {
  private var topology: Topology
  private let partition = PartitionID(0)
  private var entry: PartitionEntry { topology.partitions[0] }

  init() {
    let members = (1...4).map { Member(id: NodeID(high: $0, low: 0), peer: .none) }
    topology = Topology(
      founding: ClusterID(level: 4, wall: 1_800_000_000_000, random: (0, 0)), copies: 3, members: members,
      voters: members.prefix(3).map(\.id), index: LogIndex(1))
    apply(.markWritten)
    activate([0, 1, 2])
  }

  private mutating func apply(_ command: TopologyCommand) {
    #expect((try? TopologyCommand(decoding: command.encoded())) == command)
    topology.apply(command, at: topology.index.next)
    topology.checkInvariants()
    #expect((try? Topology(decoding: topology.encoded())) == topology)
  }

  private mutating func activate(_ synced: SlotList, factor: UInt8 = 3) {
    apply(
      .activate([
        .init(
          partition: partition, epoch: entry.epoch, owner: synced[0], replicationFactor: factor, isLoss: false,
          synced: synced)
      ]))
  }

  private mutating func resize(_ synced: SlotList, factor: UInt8) {
    apply(
      .resize([
        .init(
          partition: partition, epoch: entry.epoch, version: entry.version, replicationFactor: factor, synced: synced)
      ]))
  }

  private mutating func choose(_ candidate: MemberSlot) {
    apply(.choose([.init(partition: partition, epoch: entry.epoch, candidate: candidate)]))
  }

  @Test("the copy that leaves a quorum stays eligible until the quorum is back")
  mutating func shrinking() {
    resize([0, 1], factor: 2)
    #expect(entry.eligible.isEmpty)
    resize([0], factor: 1)
    #expect(entry.eligible == [1] && !entry.hasWriteQuorum && entry.hasFenceQuorum { $0 == 1 })
    resize([0, 3], factor: 3)
    #expect(entry.eligible.isEmpty && !topology.holdsPartitions(1))
  }

  @Test("of two copies that an activation drops, either may lack a write, so both must promise")
  mutating func activatingAlone() {
    apply(.fence([partition]))
    choose(1)
    activate([1], factor: 5)
    #expect(entry.hasFenceQuorum { $0 == 1 } && entry.hasFenceQuorum { $0 != 1 })
    #expect(!entry.hasFenceQuorum { $0 == 0 } && !entry.hasFenceQuorum { $0 == 2 })
  }

  @Test("an unlisted member becomes the candidate only after a survey")
  mutating func survey() {
    apply(.fence([partition]))
    choose(3)
    #expect(entry.candidate == nil)
    apply(.survey([partition]))
    choose(3)
    #expect(entry.candidate == 3 && topology.holdsPartitions(3))
  }

  @Test("the floor falls only under a sole voter")
  mutating func floor() {
    for count in [2, 1] {
      topology.apply(voters: Array(topology.voters.prefix(count)), at: topology.index.next)
      #expect(topology.writeFloor == 2)
      apply(.setFloor(1))
      #expect(topology.writeFloor == count)
    }
  }

  @Test("a request to leave counts whether it comes before or after the member is marked down")
  mutating func leavingWhileDown() {
    let ids = topology.voters
    apply(.setState(ids[0], .leaving))
    for id in ids { apply(.setState(id, .down)) }
    apply(.requestLeave(ids[1]))
    #expect(ids.map { topology.member($0)?.hasAskedToLeave } == [true, true, false])
  }
}
