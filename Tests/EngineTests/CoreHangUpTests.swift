import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport
@testable import Wire

@Suite("Requests whose clients have hung up")
struct CoreHangUpTests {
  /// Requests that wait for an hour. Of several keys and logs, so that some are on other cores and nodes.
  private static let polls =
    (0..<8).flatMap { ["/k\($0)?wait=1h", "/v1/logs/l\($0)?from=now&wait=1h"] } + ["/v1/maps/m?handle=t&wait=1h"]

  private static func pending(_ node: TestNode) -> Int {
    (0..<node.count).reduce(0) {
      $0 + node.cores[$1].operations.postponed.count + node.cores[$1].tasks.requestCount
    }
  }

  private static func send(_ node: TestNode, _ method: String, _ target: String) -> TestClient {
    let client = node.connect()
    client.send(request(method, target, body: method == "GET" ? nil : "v"))
    return client
  }

  @Test("nothing is left of long polls on any core or node", arguments: [1, 2], [false, true])
  func released(nodes: Int, isReset: Bool) {
    let cluster = TestCluster(nodes, cores: 2)
    let clients = Self.polls.map { Self.send(cluster.nodes[0], "GET", $0) }
    cluster.advance(9_000)
    #expect(clients.allSatisfy { !$0.isGone && $0.receivedCount == 0 })
    for client in clients { if isReset { client.reset() } else { client.end() } }
    cluster.advance(1_000)
    #expect(clients.allSatisfy { $0.isGone })
    // The owner keeps a relayed poll until its second interval ends, after 16 s.
    cluster.advance(6_500)
    #expect(cluster.nodes.map(Self.pending).allSatisfy { $0 == 0 })
    cluster.checkAtRest()
  }

  @Test("long polls that are still in the backlog when their core learns of a reset are released")
  func deferred() {
    let node = TestNode(cores: 2)
    node.holdsMail = true
    let (gone, staying) = (node.connect(), node.connect())
    for client in [gone, staying] {
      for target in Self.polls.dropLast() { client.send(request("GET", target)) }
    }
    node.settle()
    gone.reset()
    node.advance(1_000)
    // A spent budget makes the next turn defer reads of logs, and the client's later requests with them.
    node.turn(1) { $0.shard.turn.budget.exhaust() }
    node.holdsMail = false
    node.turn(1)
    let isDeferred = !node.cores[1].operations.queue.backlog.isEmpty
    #expect(isDeferred)
    node.advance(6_000)
    let waiting = node.cores[0].operations.postponed.count + node.cores[1].operations.postponed.count
    #expect(waiting == Self.polls.count - 1 && staying.receivedCount == 0)
    staying.reset()
    node.advance(1_000)
    #expect(Self.pending(node) == 0)
    node.checkAtRest()
  }

  @Test(
    "a client that half-closes gets a change that comes soon, or else the response of a timeout", arguments: [1, 2])
  func halfClosed(nodes: Int) {
    let cluster = TestCluster(nodes, cores: 2)
    let (early, never) = (cluster.key(of: nodes - 1, core: 1), cluster.key(of: nodes - 1, 1, core: 1))
    let clients = [early, never].map { Self.send(cluster.nodes[0], "GET", "/\($0)?wait=1h") }
    for client in clients { client.end() }
    cluster.advance(3_000)
    _ = Self.send(cluster.nodes[0], "PUT", "/" + early)
    cluster.advance(1_500)
    #expect(clients.map { $0.takeAnswers().map(\.status) } == [[200], []])
    cluster.advance(1_000)
    #expect(clients[1].takeAnswers().map(\.status) == [404] && clients[1].isGone)
    cluster.advance(70_000)
    cluster.checkAtRest()
  }

  @Test("a paused connection with more long polls than may be under way is released")
  func pipelined() {
    var limits = TestNode.limits
    limits.pipelinedRequests = 4
    let node = TestNode(cores: 2, limits: limits)
    let (gone, staying) = (node.connect(), node.connect())
    // One by one: the bound isn't checked within a batch.
    for number in 0..<6 {
      for client in [gone, staying] { client.send(request("GET", "/k\(number)?wait=1h")) }
      node.settle()
    }
    node.advance(20_000)
    #expect(gone.isPaused)
    gone.end()
    node.advance(8_000)
    #expect(gone.isGone && gone.takeAnswers().count == 6)
    #expect(staying.receivedCount == 0 && Self.pending(node) == 4)
    staying.reset()
    node.advance(2_000)
    node.checkAtRest()
  }

  @Test("a client of frames that ends gets its results soon")
  func frames() {
    let node = TestNode(cores: 2)
    let reader = FrameClient(node)
    for core in 0..<2 {
      var step = FrameClient.Step(operation: .get, answer: .reply, key: node.key(on: core))
      step.terms.range = FrameRange()
      step.terms.concern = FrameConcern(read: .committed, timeout: 3_600_000)
      reader.send(step)
    }
    node.advance(10_000)
    #expect(Self.pending(node) == 2)
    reader.client.end()
    node.advance(1_000)
    #expect(reader.statuses() == [404, 404] && reader.client.isGone)
    node.checkAtRest()
  }

  @Test("a job goes to a worker that is connected, and is dropped with its sender")
  func jobs() {
    let node = TestNode()
    let workers = (0..<2).map { _ in Self.send(node, "GET", "/v1/maps/m?handle=t&wait=1h") }
    node.advance(200)
    workers[0].end()
    node.advance(200)
    let sender = Self.send(node, "POST", "/v1/maps/m/k?send=t&timeout=1h")
    node.advance(200)
    #expect(workers.map { $0.takeAnswers().map(\.status) } == [[], [200]])
    sender.end()
    node.advance(6_000)
    #expect(sender.isGone && node.cores[0].operations.jobs.count == 0)
    node.advance(30_000)
    node.checkAtRest()
  }

  @Test("writes that wait for a missing node are released")
  func concerns() {
    let cluster = TestCluster(3, factor: 3, owner: 0)
    cluster.advance(100)
    cluster.hold(0, 2)
    let clients = [("PUT", "/k?w=3&timeout=1h"), ("POST", "/v1/logs/l?w=3")].map { Self.send(cluster.nodes[0], $0, $1) }
    cluster.advance(300)
    #expect(clients.allSatisfy { $0.receivedCount == 0 })
    for client in clients { client.end() }
    cluster.advance(6_000)
    #expect(clients.allSatisfy { $0.isGone } && Self.pending(cluster.nodes[0]) == 0)
  }

  @Test("a relayed long poll waits as long as its client asked, and misses nothing")
  func renewed() {
    let cluster = TestCluster(2)
    let key = cluster.key(of: 1)
    let timed = Self.send(cluster.nodes[0], "GET", "/\(key)?wait=14s")
    let reader = Self.send(cluster.nodes[0], "GET", "/\(key)?wait=1h")
    let logs = (0..<6).map { Self.send(cluster.nodes[0], "GET", "/v1/logs/l\($0)?from=now&wait=1h") }
    cluster.advance(13_900)
    #expect((logs + [timed, reader]).allSatisfy { $0.receivedCount == 0 })
    cluster.advance(200)
    #expect(timed.takeAnswers().map(\.status) == [404])
    _ = Self.send(cluster.nodes[1], "PUT", "/" + key)
    for log in logs.indices { _ = Self.send(cluster.nodes[1], "POST", "/v1/logs/l\(log)") }
    cluster.advance(100)
    #expect(reader.takeAnswers().map(\.text) == ["v"])
    #expect(logs.allSatisfy { $0.text.contains("\"value\":\"v\"") })
    cluster.advance(70_000)
    cluster.checkAtRest()
  }
}
