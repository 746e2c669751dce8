import Testing

@testable import Basics
@testable import ControlPlane
@testable import Node
@testable import ServerWire
@testable import Topology
@testable import Wire

@Suite("When a node that has joined is ready")
struct ReadinessTests {
  /// Members with so many MiB each. `holders` are the replicas of a partition, which are all in its synced set.
  private func topology(_ memory: [UInt32], copies: UInt8 = 3, _ holders: (Int) -> SlotList) -> Topology {
    let members = memory.indices.map { slot in
      var member = Member(id: NodeID(high: UInt64(slot + 1), low: 7), name: "n\(slot)", peer: .none)
      member.memory = memory[slot]
      return member
    }
    var topology = Topology(
      founding: ClusterID(high: 5, low: 6), copies: copies, members: members, voters: members.map(\.id),
      index: LogIndex(1))
    for partition in 0..<partitionCount {
      topology.partitions[partition].replicas = holders(partition)
      topology.partitions[partition].synced = holders(partition)
      topology.partitions[partition].owner = holders(partition)[0]
      topology.partitions[partition].isActive = true
    }
    return topology
  }

  private func readiness(_ topology: Topology, of slot: MemberSlot, bytes: Int = 0, readyCopies: Int = 2) -> Readiness {
    Readiness(
      topology, own: slot, readyCopies: readyCopies, isVoteDue: false, partitionBytes: bytes, isLinked: { _ in true })
  }

  /// Whether a member is ready after it has seen these topologies.
  private func isReady(after steps: [(Topology, Node.Phase)], slot: Int = 0) -> Bool {
    let members = steps[0].0.members.compactMap { $0?.id }
    let control = ControlPlane(NodeIdentity(id: members[slot], name: "n"), settings: ClusterSettings(), now: 0)
    var tracker = ProgressTracker(readyCopies: 2)
    tracker.resources.linked = Set(members)
    for (topology, phase) in steps {
      control.cluster = topology.cluster
      control.topology = topology
      tracker.update(control, phase: phase, hasLease: true, now: 0)
    }
    let view = ClusterView(control, progress: tracker.progress)
    return NodeStatus(view, hasLease: true, hasStalledCore: false).problem == nil
  }

  @Test("a node waits for a vote that is due to it, and for no other", arguments: [4, 5])
  func vote(size: Int) {
    var topology = topology(Array(repeating: 64, count: size)) { _ in [0, 1, 3] }
    #expect(isReady(after: [(topology, .serving)], slot: 3))
    topology.apply(voters: Array(topology.voters.prefix(3)), at: LogIndex(2))
    #expect(isReady(after: [(topology, .serving)], slot: 3) == (size == 4))
  }

  @Test("a node stays ready when others fail, until it stops")
  func staysReady() {
    let whole = topology([64, 64, 64]) { _ in [0, 1, 2] }
    var broken = whole
    broken.apply(.fence([PartitionID(7)]), at: LogIndex(2))
    #expect(!isReady(after: [(broken, .serving)]))
    #expect(isReady(after: [(whole, .serving), (broken, .serving)]))
    #expect(!isReady(after: [(whole, .serving), (whole, .stopped(.isolated))]))
  }

  @Test("a node whose memory leaves partitions short of copies is ready only beside enough large ones")
  func small() {
    let topology = topology([256, 256, 32]) { $0 < 400 ? [0, 1, 2] : [0, 1] }
    #expect(readiness(topology, of: 2).problem == nil)
    let small = readiness(topology, of: 2, readyCopies: Limits.readyCopiesInKubernetes)
    #expect(small.obstacle == .tooSmall(partitions: 624) && small.problem != nil)
    #expect(small.warning(node: "n2")?.reason == "memory")
    #expect(readiness(topology, of: 1, readyCopies: Limits.readyCopiesInKubernetes).problem == nil)
  }

  @Test("a node is ready with two copies if the two remaining zones have no memory for a third")
  func twoZones() {
    var topology = topology([32, 32, 32, 32]) { $0 % 2 == 0 ? [0, 1] : [2, 3] }
    for (slot, zone) in ["a", "b", "a", "b"].enumerated() { topology.members[slot]!.zone = zone }
    #expect(readiness(topology, of: 3).problem == nil)
    topology.members[3]!.zone = "c"
    #expect(readiness(topology, of: 3).obstacle == .missingCopies(partitions: 1024, members: []))
  }

  @Test("after a cold start, stalled partitions keep no node from becoming ready")
  func stalled() {
    var topology = topology([256, 256, 256]) { _ in [0, 1, 2] }
    topology.members[2]!.state = .down
    topology.partitions[7].replicationFactor = 1
    topology.apply(.markWritten, at: LogIndex(2))
    topology.apply(.fence([PartitionID(7)]), at: LogIndex(3))
    #expect(readiness(topology, of: 0).stalled == 1 && !isReady(after: [(topology, .serving)]))
    #expect(isReady(after: [(topology, .restoring), (topology, .serving)]))
  }

  @Test("small nodes beside the last large one are not ready, although each partition has two copies")
  func lastLarge() {
    let topology = topology([256, 32, 32]) { [0, MemberSlot(1 + $0 % 2)] }
    #expect(readiness(topology, of: 2).obstacle == .tooSmall(partitions: 512))
    #expect(readiness(topology, of: 0).problem == nil)
  }

  @Test("a small node is not ready if all copies are there, but would not fit without the last large node")
  func noRoomForLast() {
    let topology = topology([256, 32, 32, 32, 32]) { $0 % 2 == 0 ? [0, 1, 2] : [0, 3, 4] }
    #expect(readiness(topology, of: 4, bytes: 20 << 10).problem == nil)
    #expect(readiness(topology, of: 4, bytes: 45 << 10).obstacle == .cannotTakeOver(from: "n0"))
  }

  @Test("a small node is ready if the others provide all copies")
  func smallAmongMany() {
    let topology = topology([256, 256, 256, 32]) { $0 < 100 ? [0, 1, 3] : [0, 1, 2] }
    #expect(readiness(topology, of: 3).problem == nil)
  }

  @Test("a node is not ready while only some partitions have been assigned to it")
  func partlyPlaced() {
    let topology = topology([64, 64, 64]) { $0 < 100 ? [0, 1, 2] : [0, 1] }
    #expect(readiness(topology, of: 2).obstacle == .missingCopies(partitions: 924, members: []))
    #expect(readiness(topology, of: 2).problem != nil)
  }

  @Test("a node is not ready while another one lacks copies")
  func othersLack() {
    var topology = topology([64, 64, 64]) { _ in [0, 1, 2] }
    #expect(readiness(topology, of: 2).problem == nil)
    topology.partitions[9].synced = [0, 2]
    #expect(readiness(topology, of: 2).problem != nil)
    #expect(readiness(topology, of: 2).warning(node: "n2")?.text.contains("missing on n1 (partitions: 1)") == true)
  }

  @Test("with one copy, a small node is ready only if the data fits without the largest node")
  func singleCopy() {
    let topology = topology([256, 32, 32], copies: 1) { [MemberSlot($0 % 3)] }
    #expect(readiness(topology, of: 2, bytes: 40 << 10).problem == nil)
    #expect(readiness(topology, of: 2, bytes: 60 << 10).obstacle == .cannotTakeOver(from: "n0"))
    #expect(readiness(topology, of: 0, bytes: 60 << 10).problem == nil)
  }
}
