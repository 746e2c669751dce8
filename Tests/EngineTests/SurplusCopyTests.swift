import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("Copies of partitions that a node no longer holds")
struct SurplusCopyTests {
  /// Four nodes; n0 owns everything, and n1 and n2 have copies of one key.
  private struct Scene {
    let cluster: TestCluster
    let key: String
    let partition: Int
    var id: PartitionID { PartitionID(UInt16(partition)) }

    init(cores: Int = 1) {
      cluster = TestCluster(4, cores: cores, factor: 3, owner: 0)
      cluster.settle()
      key = cluster.nodes[0].key(on: 0)
      partition = cluster.nodes[0].partition(of: key)
      #expect(ask(0, "PUT", "/\(key)?w=all", ["Idempotency-Key: first"], body: "value").status == 201)
    }

    func ask(
      _ node: Int, _ method: String, _ target: String, _ fields: [String] = [], body: String? = nil, core: Int = 0
    ) -> Answer {
      let client = cluster.nodes[node].connect(core)
      client.send(request(method, target, fields, body.map { Array($0.utf8) }))
      cluster.advance(5)
      return client.takeAnswers()[0]
    }

    func place(_ replicas: SlotList) { cluster.apply(.place([.init(partition: id, replicas: replicas)])) }

    /// Moves the partition, without leaving time to drop anything.
    func move(to replicas: SlotList) {
      place(replicas)
      cluster.publish()
      for _ in 0..<4 {
        cluster.advance(60)
        cluster.govern()
      }
      #expect(Set(cluster.topology.partitions[partition].synced) == Set(replicas))
    }

    func holdsData(_ node: Int) -> Bool { cluster.nodes[node].cores[0].holdsData(of: partition) }
  }

  @Test("records and remembered results are dropped, and come back with the partition", arguments: [1, 2])
  func dropsAndReturns(cores: Int) {
    let scene = Scene(cores: cores)
    scene.move(to: [0, 1, 3])
    #expect(scene.cluster.nodes[2].cores[0].keyspace.results.count(of: scene.id) == 1)
    scene.cluster.advance(1_200)
    #expect((0..<4).map(scene.holdsData) == [true, true, false, true])
    #expect(scene.cluster.nodes[2].cores[0].shard.store.liveBytes == 0)
    #expect(scene.ask(2, "GET", "/\(scene.key)").text == "value")

    scene.move(to: [2, 0, 1])
    #expect(scene.cluster.topology.partitions[scene.partition].owner == 2)
    #expect(scene.ask(2, "GET", "/\(scene.key)").text == "value")
    #expect(scene.ask(2, "PUT", "/\(scene.key)?w=all", ["Idempotency-Key: first"], body: "value").status == 201)
    scene.cluster.advance(1_200)
    #expect((0..<4).map(scene.holdsData) == [true, true, true, false])
    scene.cluster.checkAtRest()
  }

  @Test("a former owner drops its copy")
  func formerOwner() {
    let scene = Scene()
    scene.place([1, 2, 3])
    scene.cluster.publish()
    for _ in 0..<16 {
      scene.cluster.advance(100)
      scene.cluster.govern()
    }
    #expect((0..<4).map(scene.holdsData) == [false, true, true, true])
    scene.cluster.checkAtRest()
  }

  @Test("a node keeps its copies while it is down, and for five seconds after it returns")
  func returningNode() {
    let scene = Scene()
    let node = scene.cluster.topology.members[2]!.id
    scene.cluster.apply(.setState(node, .down))
    scene.move(to: [0, 1, 3])
    scene.cluster.advance(7_000)
    #expect(scene.holdsData(2))

    scene.cluster.apply(.setState(node, .active))
    scene.cluster.publish()
    scene.cluster.advance(4_900)
    #expect(scene.holdsData(2))
    scene.cluster.advance(1_500)
    #expect(!scene.holdsData(2))
  }

  @Test("a learner keeps records that arrive before its topology names it")
  func earlyRecords() {
    let scene = Scene()
    scene.place([0, 1, 3])
    scene.cluster.publish(to: [0, 1, 2])
    scene.cluster.advance(2_000)
    #expect(scene.holdsData(3))
  }

  @Test("a node keeps its copy while the owner still counts on its acknowledgement")
  func ownerSkipsVersion() {
    let scene = Scene()
    scene.place([0, 1, 3])
    scene.cluster.publish()
    scene.cluster.advance(100)
    #expect(scene.holdsData(3))
    // Only n3 sees that the partition is taken from it, and only the others that it is given back.
    scene.place([0, 1, 2])
    scene.cluster.publish(to: [3])
    scene.cluster.advance(1_500)
    scene.place([0, 1, 3])
    scene.cluster.publish(to: [0, 1, 2])
    scene.cluster.advance(1_500)
    #expect(scene.holdsData(3))
  }

  @Test("a release that is overtaken by a new stream is void")
  func overtaken() throws {
    let scene = Scene()
    scene.move(to: [0, 1, 3])
    let copy = scene.cluster.nodes[2].cores[0].replicator.state.parts!
    var surplus = SurplusCopies()
    _ = surplus.review(scene.partition, copy + scene.partition)
    let first = surplus.review(scene.partition, copy + scene.partition)
    let grant = try #require(SurplusCopies.Ticket(round: first?.grant ?? 0))
    surplus.cancel(scene.partition)
    _ = surplus.review(scene.partition, copy + scene.partition)
    surplus.receive(reply: grant, scene.partition)
    #expect(surplus.takeReleased(copy) == nil)

    // Released versions echo the request.
    let again = surplus.review(scene.partition, copy + scene.partition)
    let second = try #require(again)
    surplus.receive(reply: second, scene.partition)
    #expect(surplus.takeReleased(copy) == nil)
    surplus.receive(reply: try #require(SurplusCopies.Ticket(round: second.grant)), scene.partition)
    #expect(surplus.takeReleased(copy) == scene.partition)
  }

  @Test("a deposed owner cannot release a copy that its successor has received")
  func deposedOwner() {
    let scene = Scene()
    // n0 and n3 never learn that n1 takes over and streams to n3.
    scene.cluster.hold(0, 1)
    scene.cluster.hold(0, 2)
    let entry = scene.cluster.topology.partitions[scene.partition]
    scene.cluster.apply(
      .handOver([.init(partition: scene.id, epoch: entry.epoch, version: entry.version, successor: 1)]))
    scene.place([1, 2, 3])
    scene.cluster.publish(to: [1, 2])
    scene.cluster.advance(2_000)
    #expect(scene.holdsData(3))
  }

  @Test("reads that another core routed by an older topology don't see the dropped copy")
  func staleRoutes() {
    let scene = Scene(cores: 2)
    scene.move(to: [0, 1, 3])
    scene.cluster.advance(1_200)
    #expect(!scene.holdsData(2))
    let routes = scene.cluster.nodes[2].cores[1].shard.cluster.routes.table
    routes[scene.partition].isReadable = true
    #expect(scene.ask(2, "GET", "/\(scene.key)", core: 1).text == "value")

    let client = scene.cluster.nodes[2].connect(1)
    scene.cluster.nodes[2].holdsMail = true
    client.send(request("GET", "/v1/maps/default"))
    scene.cluster.nodes[2].settle()
    routes[scene.partition].isReadable = false
    scene.cluster.nodes[2].holdsMail = false
    scene.cluster.advance(50)
    #expect(client.takeAnswers().map { $0.text.contains("\"\(scene.key)\"") } == [true])
  }

  @Test("an emptied copy that is listed as synced answers no reads until it has caught up", arguments: [0, 1])
  func emptiedCopy(core: Int) {
    let scene = Scene(cores: 2)
    let holder = scene.cluster.nodes[2]
    let epoch = scene.cluster.topology.partitions[scene.partition].epoch
    for message in [ReplicationMessage.open, .start(resets: true, next: Offset(1), EpochHistory())] {
      holder.cores[0].receive(message, epoch, partition: scene.partition)
    }
    #expect(holder.cores[0].shard.store.count(of: scene.id) == 0)
    #expect(scene.ask(2, "GET", "/\(scene.key)", core: core).text == "value")

    #expect(scene.ask(0, "PUT", "/\(scene.key)", body: "later").status == 200)
    scene.cluster.advance(3_000)
    scene.cluster.hold(0, 2)
    scene.cluster.hold(1, 2)
    #expect(scene.ask(2, "GET", "/\(scene.key)", core: core).text == "later")
  }

  @Test("many copies are dropped over several turns")
  func spread() {
    let cluster = TestCluster(4, factor: 3, owner: 0)
    cluster.settle()
    let client = cluster.nodes[0].connect()
    for number in 0..<300 { client.send(request("PUT", "/k\(number)?w=all", body: "v")) }
    cluster.advance(5)
    #expect(client.takeAnswers().count == 300)
    let all = (0..<partitionCount).map { PartitionID(UInt16($0)) }
    cluster.apply(.place(all.map { .init(partition: $0, replicas: [0, 1]) }))
    cluster.apply(
      .resize(
        zip(all, cluster.topology.partitions).map {
          .init(partition: $0, epoch: $1.epoch, version: $1.version, replicationFactor: 2, synced: [0, 1])
        }))
    cluster.publish()
    func held() -> Int { (0..<partitionCount).count { cluster.nodes[2].cores[0].holdsData(of: $0) } }
    var before = held()
    #expect(before > 3 * SurplusCopies.partitionsPerTick)
    for _ in 0..<40 {
      cluster.advance(50)
      #expect(before - held() <= SurplusCopies.partitionsPerTick)
      before = held()
    }
    #expect(before == 0)
  }
}

extension Core {
  /// Takes a message of the first member, on a stream that it knows nothing of.
  fileprivate mutating func receive(_ message: ReplicationMessage, _ epoch: Epoch, partition: Int) {
    _ = replicator.receive(message, epoch, 999, 0, partition - shard.partitions.lowerBound, &shard)
  }
}
