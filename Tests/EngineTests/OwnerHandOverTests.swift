import Testing
import Wire

@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Topology

/// What an owner that gives its partition away, the one that gets it, and one that lets others answer must not forget
/// (Slot.tla: `StopRule`, `LateRule`, `GrantRule`).
@Suite("Hand-overs")
struct OwnerHandOverTests {
  private let around = Surroundings(
    replicas: [1, 0, 2], replicationFactor: 3, isUp: [true, true, true], isActive: [true, true, true])

  private func entry() -> PartitionEntry {
    var entry = PartitionEntry()
    entry.epoch = Epoch(1)
    entry.version = 3
    entry.isActive = true
    entry.owner = 0
    entry.replicas = [1, 0, 2]
    entry.synced = [0, 1, 2]
    entry.replicationFactor = 3
    return entry
  }

  @Test("w=2 of three copies needs a majority of a moving partition, even if its entry lists a stand-in")
  func concernBesideStandIn() {
    var entry = entry()
    entry.replicas = [1, 0, 2, 3]
    var owner = Owner(0, entry, committed: .none, now: 0)
    owner.limitWanted(to: 3)
    #expect([3, 4].map { owner.nodes(WriteConcern(rawValue: 2), factor: $0) } == [2, 3])
  }

  /// Brings a follower with an empty log in step with an owner whose log is empty.
  private func open(_ owner: inout Owner, _ slot: MemberSlot) {
    let index = owner.index(of: slot)!
    owner.connected(slot, now: 0)
    #expect(owner.instruction(index, last: .none) == .open(stream: owner.followers[index].stream))
    _ = owner.receive(
      position: .empty, from: slot, stream: owner.followers[index].stream, history: EpochHistory(), last: .none,
      keepsFrom: Offset(1), now: 0)
    _ = owner.instruction(index, last: .none)
    #expect(owner.followers[index].phase == .streaming)
  }

  @Test("an owner that asked to be relieved takes writes again only when the entry has another version")
  func cancel() {
    var entry = entry()
    var owner = Owner(0, entry, committed: .none, last: .none, now: 0)
    owner.setFollowers([1, 2], now: 0)
    open(&owner, 1)
    #expect(owner.change(around, last: .none, now: 0) == .handOver(version: 3, to: 1))
    #expect(!owner.canReach(.majority))
    // Something was appended nevertheless; the successor doesn't hear of it.
    let last = Offset(1)
    #expect(owner.change(around, last: last, now: 1) == nil)
    let late = Owner.handOverPatience + 1
    for time in [late, late + 1, 100 * late] {
      #expect(
        owner.change(around, last: last, now: time) == .resize(version: 3, replicationFactor: 3, synced: [0, 1, 2]))
      #expect(!owner.canReach(.majority), "the leader may grant the hand-over any time")
    }
    entry.version = 4
    owner.learn(entry)
    #expect(owner.canReach(.majority))
  }

  @Test(
    "a hand-over waits for writes and reads that other followers have yet to confirm, but not forever",
    arguments: [WriteConcern.all, nil], [false, true])
  func drains(concern: WriteConcern?, isConfirmed: Bool) {
    var owner = Owner(0, entry(), committed: .none, last: .none, now: 0)
    owner.setFollowers([1, 2], now: 0)
    let last = Offset(1)
    for slot in [1, 2] as [MemberSlot] { open(&owner, slot) }
    for place in 0..<2 { owner.didSend(place, upTo: last, now: 0) }
    let round = owner.beginRound()
    if let concern {
      _ = owner.wait(concern, for: last, token: 7, last: last)
    } else {
      owner.readers.append(Reader(token: 7, round: round, offset: last, last: nil))
    }
    _ = owner.acknowledge(1, upTo: last, last: last, now: 0)
    _ = owner.updateCommitted(last: last)
    #expect(owner.change(around, last: last, now: 0) == nil && owner.successor == 1)
    var answered: [UInt64] = []
    if isConfirmed {
      _ = owner.acknowledge(2, upTo: last, last: last, now: 1)
      _ = owner.confirmed(round, by: 2)
    }
    owner.takeAnswered(last: last) { answered.append($0) }
    owner.takeReaders(last: last) { answered.append($0) }
    #expect(answered == (isConfirmed ? [7] : []))
    let now = isConfirmed ? 1 : Owner.handOverPatience
    #expect(owner.change(around, last: last, now: now) == .handOver(version: 3, to: 1))
  }

  @Test("a number that is a majority of the wanted copies stays one while there is a copy more")
  func oneMore() {
    var entry = entry()
    entry.synced = [0, 1, 2, 3]
    entry.replicationFactor = 4
    let last = Offset(1)
    var owner = Owner(0, entry, committed: .none, last: .none, now: 0)
    owner.setFollowers([1, 2, 3], now: 0)
    for slot in [1, 2, 3] as [MemberSlot] { open(&owner, slot) }
    let two = WriteConcern(nodes: 2)!
    for place in 0..<3 { owner.didSend(place, upTo: last, now: 0) }
    var mayAnswer = owner.grant(last, two, to: 1)
    #expect(!mayAnswer)
    func holds(_ concern: WriteConcern) -> Bool { owner.isHeld(last, concern, last: last) }
    _ = owner.acknowledge(1, upTo: last, last: last, now: 0)
    // The other two would be enough for a failover.
    #expect(holds(.one) && !holds(two))
    _ = owner.acknowledge(2, upTo: last, last: last, now: 0)
    #expect(holds(two) && !holds(.all))
    entry.synced = [0, 1, 2]
    entry.replicationFactor = 3
    entry.version += 1
    owner.learn(entry)
    mayAnswer = owner.grant(last, two, to: 1)
    #expect(mayAnswer)
  }

  @Test("an owner whose successor is about to leave keeps the partition", arguments: [false, true])
  func leavingSuccessor(wasAsked: Bool) {
    var entry = entry()
    var owner = Owner(0, entry, committed: .none, last: .none, now: 0)
    owner.setFollowers([1, 2], now: 0)
    open(&owner, 1)
    // Behind by a record, the successor isn't asked for yet.
    let last = wasAsked ? Offset.none : Offset(1)
    #expect(owner.change(around, last: last, now: 0) == (wasAsked ? .handOver(version: 3, to: 1) : nil))
    var left = around
    left.isActive[1] = false
    if wasAsked {
      // The leader doesn't grant that, but an earlier one may have.
      #expect(owner.change(left, last: last, now: 1) == .resize(version: 3, replicationFactor: 3, synced: [0, 1, 2]))
      #expect(!owner.canReach(.majority))
      entry.version = 4
      owner.learn(entry)
    } else {
      #expect(owner.change(left, last: last, now: 1) == nil)
    }
    #expect(owner.canReach(.majority))
  }

  @Test("a set that is larger than the factor was meant to be goes on growing after a fence")
  func factor() {
    var entry = entry()
    entry.synced = [0, 1, 2, 3]
    entry.replicas = [0, 1, 2, 3, 4]
    entry.isActive = false
    // One of five isn't active yet, another one leaves.
    let few = Surroundings(
      replicas: entry.replicas, replicationFactor: 3, isUp: [true, true, true, true, true],
      isActive: [true, true, true, false, false])
    var owner = Owner(0, entry, committed: .none, last: .none, now: 0)
    owner.setFollowers([1, 2, 3, 4], now: 0)
    for slot in 1...4 as ClosedRange<MemberSlot> { open(&owner, slot) }
    #expect(owner.change(few, last: .none, now: 1) == .activate(replicationFactor: 4, synced: [0, 1, 2, 3]))
    entry.isActive = true
    entry.version += 1
    entry.replicationFactor = 4
    owner.learn(entry)
    let all = Surroundings(
      replicas: entry.replicas, replicationFactor: 5, isUp: few.isUp, isActive: [true, true, true, true, true])
    #expect(
      owner.change(all, last: .none, now: 2) == .resize(version: 4, replicationFactor: 5, synced: [0, 1, 2, 3, 4]))
  }

  @Test(
    "nothing expires at an owner that asked to be relieved: its successor must have all of the log", arguments: [1, 2])
  func expiry(cores: Int) {
    let cluster = TestCluster(3, cores: cores, factor: 3)
    cluster.settle()
    let key = cluster.key(of: 0)
    let number = cluster.nodes[0].partition(of: key)
    #expect(cluster.nodes[0].ask("PUT", "/\(key)?ttl=1s&w=1", body: "v").status == 201)
    cluster.settle()
    cluster.apply(.place([.init(partition: PartitionID(UInt16(number)), replicas: [1, 0, 2])]))
    cluster.publish()
    func state(_ node: Int) -> Core.PartitionState {
      let core = (0..<cores).first { cluster.nodes[node].cores[$0].shard.executes(number) }!
      return cluster.nodes[node].cores[core].inspect(number)
    }
    // The owner has asked, and nobody has answered it: the value's time comes.
    cluster.advance(3_000)
    #expect(cluster.nodes[0].ask("GET", "/\(key)").status == 404)
    for node in 0..<3 { #expect(state(node).last == Offset(1)) }
    cluster.govern()
    #expect(cluster.topology.partitions[number].owner == 1)
    // The successor removes it.
    cluster.advance(1_000)
    for node in 0..<3 {
      #expect(state(node).last == Offset(2))
      #expect(state(node).lastEpoch == cluster.topology.partitions[number].epoch)
    }
  }

  @Test("a member that may answer is removed only when others hold that; a planted bug forgets", arguments: [0, 1])
  func grants(bug: Int) {
    var owner = Owner(0, entry(), committed: .none, last: .none, now: 0)
    if bug == 1 { owner.mutation = .forgetsGrants }
    owner.setFollowers([1, 2], now: 0)
    open(&owner, 1)
    open(&owner, 2)
    let last = Offset(1)
    let granted = [
      owner.grant(last, .majority, to: 1), owner.grant(last, .all, to: 1), owner.grant(last, .one, to: 1),
      owner.grant(last, .majority, to: 3),
    ]
    #expect(granted == [true, false, false, false])
    let without = Surroundings(
      replicas: [0, 1, 2], replicationFactor: 2, isUp: [true, false, true], isActive: [true, false, true])
    let asked = PartitionChange.resize(version: 3, replicationFactor: 2, synced: [0, 2])
    #expect(owner.change(without, last: last, now: 1) == (bug == 1 ? asked : nil))
    let index = owner.index(of: 2)!
    owner.didSend(index, upTo: last, now: 1)
    _ = owner.receive(
      acknowledgement: last, from: 2, stream: owner.followers[index].stream, last: last, now: 2)
    #expect(owner.change(without, last: last, now: 2) == asked)
    let isGranted = owner.grant(Offset(2), .majority, to: 2)
    #expect(!isGranted, "a change is under way")
  }

  @Test("one that hasn't asked yet goes on by itself")
  func neverAsked() {
    var owner = Owner(0, entry(), committed: .none, last: .none, now: 0)
    owner.setFollowers([1, 2], now: 0)
    open(&owner, 1)
    let last = Offset(1)
    #expect(owner.change(around, last: last, now: 0) == nil)
    #expect(!owner.canReach(.majority))
    #expect(owner.change(around, last: last, now: Owner.handOverPatience + 1) == nil)
    #expect(owner.canReach(.majority))
  }

  @Test("what the last owner still sends doesn't silence the answer to the new one", arguments: [false, true])
  func overtaken(isRecord: Bool) {
    var replica = Replica()
    replica.open(Epoch(1), stream: 1, from: 0)
    #expect(replica.takeReply() == .position(.empty))
    let isStarted = replica.start(Epoch(1), stream: 1, resets: false, history: EpochHistory(), at: Offset(1))
    #expect(isStarted)
    // The successor has the partition, and its question overtakes a record of the one before.
    replica.open(Epoch(2), stream: 1, from: 2)
    if isRecord {
      let verdict = replica.accept(Epoch(1), stream: 1, first: Offset(1), end: Offset(1), committed: .none)
      #expect(verdict == .ignore)
    } else {
      replica.open(Epoch(1), stream: 2, from: 0)
    }
    #expect(replica.takeReply() == .position(.empty))
  }

  @Test("an owner that must wait for its turn takes writes until then")
  func turns() {
    var owner = Owner(0, entry(), committed: .none, last: .none, now: 0)
    owner.setFollowers([1, 2], now: 0)
    open(&owner, 1)
    var crowded = around
    crowded.mayHandOver = false
    #expect(owner.change(crowded, last: .none, now: 0) == nil)
    #expect(owner.awaitsHandOver && owner.canReach(.majority))
    #expect(owner.change(around, last: .none, now: 1) == .handOver(version: 3, to: 1))
    #expect(!owner.awaitsHandOver && !owner.canReach(.majority))
  }

  @Test("few partitions are handed over at a time, and all in the end")
  func waves() {
    let count = 3 * HandOvers.most + 1
    var handOvers = HandOvers(below: count)
    for part in 0..<count { handOvers.note(part, isUnderWay: handOvers.hasRoom, waits: !handOvers.hasRoom) }
    #expect(!handOvers.hasRoom && handOvers.next() == nil)
    var moved = Array(0..<HandOvers.most)
    var under = moved
    while let part = under.popLast() {
      // The successor has it.
      handOvers.note(part, isUnderWay: false, waits: false)
      while let next = handOvers.next() {
        handOvers.note(next, isUnderWay: true, waits: false)
        under.append(next)
        moved.append(next)
      }
      #expect(under.count <= HandOvers.most)
    }
    #expect(moved.sorted() == Array(0..<count))
  }

  @Test("the planted bug: one that forgets its question takes writes that the successor will not have")
  func planted() {
    var owner = Owner(0, entry(), committed: .none, last: .none, now: 0)
    owner.mutation = .forgetsQuestion
    owner.setFollowers([1, 2], now: 0)
    open(&owner, 1)
    #expect(owner.change(around, last: .none, now: 0) == .handOver(version: 3, to: 1))
    _ = owner.change(around, last: Offset(1), now: Owner.handOverPatience + 1)
    #expect(owner.canReach(.majority))
  }

  @Test("a successor removes nobody before the others hold all that it got", arguments: [false, true])
  func late(isPlanted: Bool) {
    var successor = PartitionReplication()
    if isPlanted { successor.mutation = .trustsSilence }
    var first = entry()
    first.replicas = [1, 2]
    _ = successor.adopt(first, slot: 1, around, now: 0) { _ in }
    _ = successor.receive(.open, Epoch(1), stream: 1, from: 0) { _ in }
    let history = EpochHistory([.init(epoch: Epoch(1), first: Offset(1))])!
    let start = ReplicationMessage.start(resets: false, next: Offset(1), history)
    _ = successor.receive(start, Epoch(1), stream: 1, from: 0) { _ in }
    let append = ReplicationMessage.append(first: Offset(1), end: Offset(1), committed: .none)
    let taken = successor.receive(append, Epoch(1), stream: 1, from: 0) { _ in }
    #expect(taken == .append && successor.replica.last == Offset(1))
    // Its predecessor hands over, and will answer for the record later.
    var second = first
    second.epoch = Epoch(2)
    second.version = 4
    second.owner = 1
    second.fencedAt = LogIndex(9)
    let wanted = Surroundings(
      replicas: [1, 2], replicationFactor: 2, isUp: [true, true, true], isActive: [true, true, true])
    #expect(successor.adopt(second, slot: 1, wanted, now: 0) { _ in }.becameOwner)
    // Member 2 doesn't have it yet: member 0 must stay.
    let change = successor.change(wanted, now: 0)
    if isPlanted {
      #expect(change == .resize(version: 4, replicationFactor: 2, synced: [1, 2]))
    } else {
      #expect(change == nil)
    }
  }
}
