import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("The order of relayed operations when a partition moves")
struct RelayOrderTests {
  /// Three nodes, and a key whose partition moves away from node 1. Only some nodes know that.
  private func move(to owner: Int, knownTo informed: [Int]) -> (TestCluster, key: String) {
    let cluster = TestCluster(3)
    cluster.settle()
    let key = cluster.key(of: 1)
    cluster.own(cluster.nodes[0].partition(of: key), owner)
    cluster.publish(to: informed)
    return (cluster, key)
  }

  /// Node 0 relays a write to node 1 over a link that stalls. Then it learns of the new owner, and gets a second write.
  private func writesAcrossMove(to owner: Int) -> (TestCluster, TestClient, key: String) {
    let (cluster, key) = move(to: owner, knownTo: [1, 2])
    cluster.hold(0, 1)
    let client = cluster.nodes[0].connect()
    client.send(request("PUT", "/" + key, body: "first"))
    cluster.settle()
    cluster.publish(to: [0])
    client.send(request("PUT", "/" + key, body: "second"))
    cluster.settle()
    return (cluster, client, key)
  }

  @Test("a pipelined write does not overtake one that the previous owner returns", arguments: [0, 2])
  func keepsOrder(owner: Int) {
    let (cluster, client, key) = writesAcrossMove(to: owner)
    cluster.hold(0, 1, false)
    cluster.advance(50)
    #expect(client.takeAnswers().map(\.status) == [201, 200])
    #expect(cluster.nodes[owner].ask("GET", "/" + key).text == "second")
    cluster.checkAtRest()
  }

  @Test("a new owner gets one operation at a time until it accepts one, so none overtakes one that it returns")
  func keepsOrderAtNewOwner() {
    let (cluster, key) = move(to: 2, knownTo: [0, 1])
    let client = cluster.nodes[0].connect()
    client.send(request("PUT", "/" + key, body: "first") + request("PUT", "/" + key, body: "second"))
    cluster.settle()
    #expect(cluster.nodes[2].cores[0].shard.metrics.value(.wrongOwner) == 1)
    cluster.publish(to: [2])
    cluster.advance(50)
    #expect(client.takeAnswers().map(\.status) == [201, 200])
    #expect(cluster.nodes[2].ask("GET", "/" + key).text == "second")
    cluster.checkAtRest()
  }

  @Test("a write waits for one of its key that a new owner returns late", arguments: [false, true])
  func slowNewOwner(isMoveOld: Bool) {
    let (cluster, key) = move(to: 2, knownTo: [0, 1])
    let (client, limits) = (cluster.nodes[0].connect(), cluster.nodes[0].limits)
    if isMoveOld { cluster.advance(limits.linkRefresh + 10) }
    cluster.hold(0, 2)
    client.send(request("PUT", "/" + key, body: "first") + request("PUT", "/" + key, body: "second"))
    cluster.advance(limits.linkGrace + 20)
    #expect(cluster.nodes[0].cores[0].shard.metrics.value(.relayed) == 1)
    cluster.publish(to: [2])
    cluster.hold(0, 2, false)
    cluster.advance(50)
    #expect(client.takeAnswers().map(\.status) == [201, 200])
    cluster.checkAtRest()
  }

  @Test("a slow write that a new owner has accepted blocks its key only until the next ping", arguments: [false, true])
  func slowFirstWrite(isMoveOld: Bool) {
    let cluster = TestCluster(3, factor: 3, owner: 1)
    cluster.govern()
    let (node, key) = (cluster.nodes[0], cluster.key(of: 1))
    let partition = PartitionID(UInt16(node.partition(of: key)))
    let entry = cluster.topology.partitions[Int(partition.rawValue)]
    cluster.apply(.place([.init(partition: partition, replicas: SlotList([2, 1, 0]))]))
    cluster.apply(.handOver([.init(partition: partition, epoch: entry.epoch, version: entry.version, successor: 2)]))
    cluster.publish()
    cluster.govern()
    #expect(cluster.topology.partitions[Int(partition.rawValue)].owner == 2)
    if isMoveOld { cluster.advance(node.limits.linkRefresh + 10) }

    cluster.hold(1, 2)
    let (slow, other) = (node.connect(), node.connect())
    slow.send(request("PUT", "/\(key)?w=3&timeout=20s", body: "first"))
    cluster.settle()
    other.send(request("PUT", "/\(key)?w=1", body: "second"))
    cluster.advance(node.limits.linkPing + 50)
    #expect(other.takeAnswers().map(\.status) == [200])
    #expect(slow.takeAnswers().isEmpty)
  }

  @Test("writes that two nodes return one after the other keep their order")
  func keepsOrderOfReturned() {
    let (cluster, key) = move(to: 2, knownTo: [1])
    let client = cluster.nodes[0].connect()
    for body in ["first", "second", "third"] { client.send(request("PUT", "/" + key, body: body)) }
    cluster.settle()
    cluster.publish(to: [0])
    cluster.settle()
    cluster.publish(to: [2])
    cluster.advance(100)
    #expect(client.takeAnswers().map(\.status) == [201, 200, 200])
    #expect(cluster.nodes[2].ask("GET", "/" + key).text == "third")
  }

  @Test("a previous owner that stays silent holds up writes of other keys only briefly", arguments: [0, 2])
  func silentPreviousOwner(owner: Int) {
    let (cluster, key) = move(to: owner, knownTo: [1, 2])
    let node = cluster.nodes[0]
    let other = (0...).lazy.map { "other\($0)" }.first { node.partition(of: $0) == node.partition(of: key) }!
    cluster.hold(0, 1)
    node.connect().send(request("PUT", "/" + key, body: "first"))
    cluster.settle()
    cluster.publish(to: [0])
    node.connect().send(request("PUT", "/" + other, body: "second"))
    cluster.settle()
    #expect(cluster.nodes[owner].keys == 0)
    cluster.advance(node.limits.linkGrace + 20)
    #expect(cluster.nodes[owner].keys == 1)
  }

  @Test("a write and a read wait for a write of their key that a paused owner returns late", arguments: [0, 2])
  func pausedPreviousOwner(owner: Int) {
    let (cluster, client, key) = writesAcrossMove(to: owner)
    client.send(request("GET", "/" + key))
    cluster.advance(3 * cluster.nodes[0].limits.linkGrace)
    cluster.hold(0, 1, false)
    cluster.advance(50)
    let answers = client.takeAnswers()
    #expect(answers.map(\.status) == [201, 200, 200] && answers.last?.text == "second")
    #expect(cluster.nodes[owner].ask("GET", "/" + key).text == "second")
    cluster.checkAtRest()
  }

  @Test("a read follows a waiting write after the last peer has left", arguments: [1, 2])
  func lastPeerLeft(cores: Int) {
    let cluster = TestCluster(2, cores: cores)
    cluster.settle()
    let (node, key) = (cluster.nodes[0], cluster.key(of: 1, core: 0))
    cluster.hold(0, 1)
    node.connect().send(request("PUT", "/" + key, body: "first"))
    cluster.settle()
    for partition in stride(from: 1, to: partitionCount, by: 2) { cluster.own(partition, 0) }
    cluster.remove(1)
    cluster.publish(to: [0])
    let client = node.connect(cores - 1)
    client.send(request("PUT", "/" + key, body: "second") + request("GET", "/" + key))
    cluster.advance(node.limits.linkSilence + node.limits.linkGrace + 20)
    let answers = client.takeAnswers()
    #expect(answers.map(\.status) == [201, 200] && answers.last?.text == "second")
  }

  @Test("a key stays blocked for as long as its write is relayed")
  func slowPreviousOwner() {
    let (cluster, client, key) = writesAcrossMove(to: 0)
    // The link stays up, as it does if other data still arrives from that node.
    for _ in 0..<3 {
      for node in cluster.nodes {
        let now = node.cores[0].monotonicMilliseconds
        for link in node.cores[0].links.all { link.pointee.heard = now }
      }
      cluster.advance(1000)
    }
    cluster.hold(0, 1, false)
    cluster.advance(50)
    #expect(client.takeAnswers().map(\.status) == [201, 200])
    #expect(cluster.nodes[0].ask("GET", "/" + key).text == "second")
  }

  @Test("they go on when the link to that owner is given up", arguments: [0, 2])
  func lostPreviousOwner(owner: Int) {
    let (cluster, client, key) = writesAcrossMove(to: owner)
    let limits = cluster.nodes[0].limits
    cluster.advance(limits.linkSilence + limits.linkGrace + 20)
    #expect(client.takeAnswers().map(\.status) == [504, 201])
    #expect(cluster.nodes[owner].ask("GET", "/" + key).text == "second")
  }

  @Test("a read that is sent to the new owner first is answered once, and does not stall the writes behind it")
  func readFirst() {
    let (cluster, key) = move(to: 2, knownTo: [1, 2])
    let client = cluster.nodes[0].connect()
    client.send(request("GET", "/\(key)?read=linearizable") + request("PUT", "/" + key, body: "later"))
    cluster.settle()
    cluster.publish(to: [0])
    cluster.advance(100)
    #expect(client.takeAnswers().map(\.status) == [404, 201])
  }
}
