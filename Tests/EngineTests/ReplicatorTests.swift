import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Topology
@testable import Wire

/// A replicator of one of two members, and what it has reported.
private final class Side {
  let slot: Int
  let home: TestShard
  var replicator = Replicator()
  var results = Dedup()
  /// The sections of each frame that was not yet delivered.
  var frames: [[UInt8]] = []
  private(set) var durable: [UInt64] = []
  private(set) var deposed: [UInt64] = []
  private(set) var committed: [PartitionID] = []
  private(set) var changedOwners: [PartitionID] = []

  init(_ slot: Int) {
    self.slot = slot
    home = TestShard(id: (UInt64(slot + 1), 7))
    home.shard.cluster.routes.linkOfSlot = slot == 0 ? [-1, 0] : [0, -1]
  }

  private func drain() {
    while let event = replicator.events.pop() {
      switch event {
      case .frame(let to, let page, let length, _):
        #expect(Int(to) == 1 - slot)
        frames.append(Array(UnsafeRawBufferPointer(start: page, count: length)[FrameLayout.headCount...]))
        home.shard.pages.give(page)
      case .durable(let token): durable.append(token.rawValue)
      case .deposed(let token), .readInterrupted(let token): deposed.append(token.rawValue)
      case .committed(let partition): committed.append(partition)
      case .ownerChanged(let partition): changedOwners.append(partition)
      case .ownersChanged: break
      case .longRecord, .granted, .invalidated, .journal, .delta: Issue.record("nothing here should cause this event")
      }
    }
  }

  func adopt(_ topology: Topology, isFirst: Bool = false) {
    changedOwners = []
    let changed = home.shard.cluster.routes.adopt(topology, own: MemberSlot(slot), all: isFirst)
    replicator.replicate(by: topology, as: MemberSlot(slot), changed, hasCaches: false, &home.shard)
    drain()
  }

  func setLink(session: UInt64?) { replicator.setLink(1 - slot, session: session, &home.shard) }

  /// Reports the token when a revision is held as the concern says.
  func wait(_ token: UInt64, for revision: Revision, _ concern: WriteConcern = .majority) {
    replicator.notify(WaitToken(rawValue: token), revision, concern, &home.shard)
    drain()
  }

  func isDurable(_ revision: Revision, _ concern: WriteConcern = .majority) -> Bool {
    replicator.isDurable(revision, concern, &home.shard)
  }

  /// The steps at the end of a turn. The link always has room, and no frame is kept for later.
  func endTurn() {
    home.advance(1)
    replicator.setUnsent(0, interleavedRecords: 0, to: 1 - slot)
    replicator.announce(&home.shard, &results)
    replicator.continueCatchUp(&home.shard)
    replicator.endFrame(to: 1 - slot, isLinkBusy: true, &home.shard)
    drain()
  }

  /// Takes the frames that the other side has produced.
  func receive(from other: Side) throws {
    let from = MemberSlot(other.slot)
    for frame in other.frames {
      try frame.withUnsafeBytes { payload in
        var cursor = try SectionCursor(payload)
        while case let sections = replicator.takeSections(&cursor, from: from, &home.shard), !sections.isEmpty {
          for entry in sections {
            replicator.apply(entry, from: from, &home.shard, &results)
          }
        }
      }
      drain()
    }
    other.frames = []
  }

  func text(of key: String) -> String? { home.value(of: key).map { String(decoding: $0, as: UTF8.self) } }
}

@Suite("Two replicators without cores")
struct ReplicatorTests {
  private let owner = Side(0)
  private let follower = Side(1)
  private var topology: Topology

  /// Both hold all partitions, and their streams have begun.
  init() throws {
    let members = (0..<2).map {
      Member(
        id: NodeID(high: UInt64($0 + 1), low: 7), name: "n\($0)",
        peer: PeerAddress(v4: 0x7F00_0001, port: UInt16(1000 + $0)))
    }
    topology = Topology(
      founding: ClusterID(high: 5, low: 6), copies: 2, members: members, voters: members.map(\.id), index: LogIndex(1))
    let partitions = (0..<partitionCount).map { PartitionID(UInt16($0)) }
    topology.apply(.place(partitions.map { .init(partition: $0, replicas: [0, 1]) }), at: topology.index.next)
    topology.apply(
      .activate(
        partitions.map {
          .init(partition: $0, epoch: Epoch(0), owner: 0, replicationFactor: 2, isLoss: false, synced: [0, 1])
        }), at: topology.index.next)
    for side in [owner, follower] {
      side.adopt(topology, isFirst: true)
      side.setLink(session: 1)
    }
    try exchange()
  }

  /// More round trips than it takes to begin a stream and to acknowledge its records.
  private func exchange() throws {
    for _ in 0..<10 {
      owner.endTurn()
      try follower.receive(from: owner)
      follower.endTurn()
      try owner.receive(from: follower)
    }
  }

  @Test("a write becomes durable when the follower's acknowledgement arrives, and no sooner")
  func acknowledgement() throws {
    let revision = try owner.home.put("k", "v")
    owner.wait(7, for: revision)
    owner.endTurn()
    #expect(owner.frames.count == 1 && follower.text(of: "k") == nil)
    try follower.receive(from: owner)
    follower.endTurn()
    owner.endTurn()
    #expect(follower.text(of: "k") == "v")
    #expect(owner.durable == [] && !owner.isDurable(revision))
    try owner.receive(from: follower)
    #expect(owner.durable == [7] && owner.isDurable(revision))
    #expect(owner.committed.last == revision.partition)
  }

  @Test("an acknowledgement answers the writes that it covers, but no later one")
  func coverage() throws {
    owner.wait(1, for: try owner.home.put("k", "1"))
    owner.wait(2, for: try owner.home.put("k", "2"))
    owner.endTurn()
    try follower.receive(from: owner)
    follower.endTurn()
    owner.wait(3, for: try owner.home.put("k", "3"))
    try owner.receive(from: follower)
    #expect(owner.durable == [1, 2])
    try exchange()
    #expect(owner.durable == [1, 2, 3] && follower.text(of: "k") == "3")
  }

  @Test("a deposed owner reports its waiters, and a late acknowledgement makes none of them durable")
  mutating func deposition() throws {
    let revision = try owner.home.put("k", "v")
    owner.wait(1, for: revision)
    owner.wait(2, for: revision, .all)
    owner.endTurn()
    try follower.receive(from: owner)
    follower.endTurn()
    topology.apply(.fence([revision.partition]), at: topology.index.next)
    owner.adopt(topology)
    #expect(owner.deposed.sorted() == [1, 2])
    #expect(owner.changedOwners == [revision.partition])
    try owner.receive(from: follower)
    #expect(owner.durable == [])
  }

  @Test("a follower reports a waiter as deposed at once")
  func notOwner() throws {
    let revision = try owner.home.put("k", "v")
    try exchange()
    follower.wait(4, for: revision)
    #expect(follower.deposed == [4] && follower.durable == [])
  }

  @Test("no frame is produced for a link that is down, and the write follows when it is up again")
  func linkDown() throws {
    for side in [owner, follower] { side.setLink(session: nil) }
    owner.wait(7, for: try owner.home.put("k", "v"))
    for _ in 0..<100 { owner.endTurn() }  // beyond a tick
    #expect(owner.frames.isEmpty && owner.durable == [])
    for side in [owner, follower] { side.setLink(session: 2) }
    try exchange()
    #expect(owner.durable == [7] && follower.text(of: "k") == "v")
  }
}
