import Testing
import Wire

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import Topology

/// Where partitions should be when members are down, or have little memory.
@Suite struct ClusterPlacementTests {
  /// Members whose slots are their numbers.
  private func placing(_ count: Int, copies: UInt8 = 3, seed: UInt64 = 1) -> Placing {
    var random = TestRandom(seed: seed)
    let ids = (0..<count).map { _ in NodeID(high: random.next(), low: random.next()) }.sorted()
    return Placing(members: ids.map { RingMember($0) }, copies: copies)
  }

  private func replicas(_ placing: Placing) -> [SlotList] {
    placing.replicas { id in MemberSlot(placing.members.firstIndex { $0.id == id }!) }
  }

  private func present(_ replicas: SlotList, without down: Set<MemberSlot>) -> Int {
    replicas.count { !down.contains($0) }
  }

  // MARK: Down

  @Test("those that are down keep their places; others stand in after a while, or at once where a majority is missing")
  func standIns() {
    var placing = placing(7)
    let before = replicas(placing)
    placing.down = [0, 1].map { placing.members[$0].id }
    let early = replicas(placing)
    placing.replaced = placing.down
    let late = replicas(placing)
    for partition in 0..<partitionCount {
      let left = present(before[partition], without: [0, 1])
      #expect(Array(early[partition].prefix(3)) == Array(before[partition]))
      #expect(early[partition].count == (left == 1 ? 5 : 3), "where one of three is left two stand in")
      #expect(Array(late[partition].prefix(3)) == Array(before[partition]))
      #expect(present(late[partition], without: [0, 1]) == 3 && Set(late[partition]).count == late[partition].count)
    }
  }

  @Test("where there are no more members than copies all that are there hold everything at once")
  func few() {
    var placing = placing(4)
    placing.down = [placing.members[2].id]
    for replicas in replicas(placing) { #expect(Set(replicas).isSuperset(of: [0, 1, 3])) }
    placing.down = placing.members.map(\.id)
    #expect(replicas(placing).allSatisfy { $0.count == 3 })
  }

  // MARK: Memory

  @Test("members of about equal memory are placed as if nobody had said how much they have")
  func equals() {
    #expect(ControlPlane.room([600, 590, 610, 460], for: 100_000) == [])
    #expect(ControlPlane.room([0, 0, 0], for: 100) == [])
    #expect(ControlPlane.room([600, 600, 32], for: 0) == [])
    #expect(ControlPlane.room([600, 600, 32], for: 24) == [], "all of it has room")
    #expect(ControlPlane.room([600, 600, 32, 0], for: 96) == [.max, .max, 256, .max])
  }

  @Test("a small member holds what it has room for, and the others the rest", arguments: 3...9)
  func small(count: Int) {
    var placing = placing(count, seed: UInt64(count))
    let before = replicas(placing)
    placing.room = [Int](repeating: .max, count: count)
    #expect(replicas(placing) == before)
    placing.room[1] = 90
    let after = replicas(placing)
    let held = after.count { $0.contains(1) }
    #expect(held <= 90 && held > 60)
    #expect(after.count { $0.first == 1 } <= 30)
    // Three copies on three members need all of them.
    #expect(after.count { $0.count < 3 } == (count == 3 ? partitionCount - held : 0))
    #expect(after.allSatisfy { $0.count >= 2 })
    // Who is a little larger than it was gets a little more, and hardly anything else moves.
    placing.room[1] = 99
    let larger = replicas(placing)
    let changed = zip(after, larger).count { Set($0) != Set($1) }
    #expect(changed <= 40, "\(changed) partitions move")
  }

  @Test("where only a small member could stand in for one that is down, copies are fewer, and writes wait for no more")
  func alone() {
    var placing = placing(3)
    placing.room = [.max, 100, .max]
    placing.down = [placing.members[0].id]
    for replicas in replicas(placing) {
      #expect(replicas.contains(2))
      #expect(replicas.contains(1) || Array(replicas) == [2])
    }
  }

  @Test("partitions keep their places while data grows a little, and when some of it goes")
  func steps() {
    var size = DataSize()
    var steps = 0
    for measured in 1...1000 {
      if size.note(measured) { steps += 1 }
      #expect(size.mebibytes >= measured && (size.mebibytes <= 8 || size.mebibytes * 8 <= measured * 9 + 8))
    }
    #expect(steps < 50)
    let hasShrunk = [600, 300].map { size.note($0) }
    #expect(hasShrunk == [false, true] && size.mebibytes < 350)
  }
}
