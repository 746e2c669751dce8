import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport

@Suite("Requests that wait for a long time")
struct IdleWaiterTests {
  private static func send(_ node: TestNode, _ method: String, _ target: String, body: String? = nil) -> TestClient {
    let client = node.connect()
    client.send(request(method, target, body: body))
    return client
  }

  /// Three nodes, of which the first owns all partitions.
  private static func cluster() -> TestCluster {
    let cluster = TestCluster(3, factor: 3, owner: 0)
    cluster.settle()
    _ = send(cluster.nodes[0], "PUT", "/v1/logs/jobs?group=g", body: "{}")
    _ = send(cluster.nodes[0], "PUT", "/lock?ttl=1h", body: "holder")
    cluster.advance(100)
    return cluster
  }

  private static let take = "/v1/logs/jobs?group=g&op=take&wait=1h"

  private static func lock(_ node: TestNode, _ holder: String) -> TestClient {
    let client = node.connect()
    client.send(request("PUT", "/lock?ttl=1h&wait=1h", "If-None-Match: *", body: holder))
    return client
  }

  @Test("waiting takes cost their own node no attempts")
  func localTakes() {
    let cluster = Self.cluster()
    let workers = (0..<10).map { _ in Self.send(cluster.nodes[0], "POST", Self.take, body: "") }
    cluster.advance(100)
    let tokens = cluster.nodes[0].cores[0].operations.postponed.tokens
    cluster.advance(20_000)
    let later = cluster.nodes[0].cores[0].operations.postponed.tokens
    #expect(tokens.count == 10 && later == tokens)
    _ = Self.send(cluster.nodes[0], "POST", "/v1/logs/jobs", body: "job")
    cluster.advance(100)
    #expect(workers.map { $0.text.contains("\"job\"") } == [true] + repeatElement(false, count: 9))
  }

  @Test("relayed takes and polls are renewed less and less often")
  func relayedWaits() {
    let cluster = Self.cluster()
    let before = cluster.nodes[1].cores[0].shard.metrics.value(.relayed)
    let worker = Self.send(cluster.nodes[1], "POST", Self.take, body: "")
    let reader = Self.send(cluster.nodes[1], "GET", "/k?wait=1h&read=committed")
    cluster.advance(40_000)
    let relayed = cluster.nodes[1].cores[0].shard.metrics.value(.relayed) - before
    // Attempts of the take end after 2, 8 and 32 s, and those of the poll after 4 and 16 s.
    #expect(relayed == 7)
    _ = Self.send(cluster.nodes[0], "POST", "/v1/logs/jobs", body: "job")
    _ = Self.send(cluster.nodes[0], "PUT", "/k", body: "v")
    cluster.advance(100)
    #expect(worker.text.contains("\"job\"") && reader.takeAnswers().map(\.text) == ["v"])
  }

  @Test("the waiters of a silent node delay a line by two seconds in all", arguments: [false, true])
  func deadWaiters(isLock: Bool) {
    let cluster = Self.cluster()
    func wait(at node: Int) -> TestClient {
      defer { cluster.advance(10) }
      return isLock ? Self.lock(cluster.nodes[node], "n\(node)") : Self.send(cluster.nodes[node], "POST", Self.take)
    }
    let waiters = (0..<20).map { _ in wait(at: 1) } + [wait(at: 2)]
    cluster.advance(20_000)
    cluster.hold(0, 1)
    cluster.holdsNew = true
    _ = Self.send(cluster.nodes[0], isLock ? "DELETE" : "POST", isLock ? "/lock" : "/v1/logs/jobs", body: "")
    cluster.advance(2_200)
    #expect(waiters.last?.takeAnswers().map(\.status) == [isLock ? 201 : 200])
  }

  @Test("a long wait keeps neither the frames of other operations nor their slots")
  func framesOfLongWaits() {
    let cluster = Self.cluster()
    let workers = (0..<20).map { _ in Self.send(cluster.nodes[1], "POST", Self.take) }
    let writer = cluster.nodes[1].connect()
    for _ in 0..<600 {
      writer.send(request("PUT", "/k", [], bytes(1000)))
      cluster.advance(20)
    }
    #expect(writer.takeAnswers().count { $0.status < 300 } == 600 && workers.allSatisfy { $0.receivedCount == 0 })
    let link = cluster.nodes[1].cores[0].links.all.first { $0.pointee.operations > 0 }!
    #expect(link.pendingFrames.map(\.pointee.capacity).reduce(0, +) < 20 * 256 && link.pointee.flight.count < 100)
  }

  @Test("a retried request still waits when its first attempt has ended", arguments: [0, 1])
  func retriedRequest(node: Int) {
    let cluster = Self.cluster()
    let clients = (0..<2).map { _ in cluster.nodes[node].connect() }
    for client in clients {
      client.send(request("POST", Self.take, "Idempotency-Key: once"))
      cluster.advance(100)
    }
    clients[0].reset()
    cluster.advance(10_000)
    _ = Self.send(cluster.nodes[0], "POST", "/v1/logs/jobs", body: "job")
    cluster.advance(100)
    #expect(clients[1].text.contains("\"job\""))
  }

  @Test("an idle watcher is polled as rarely as it gets heartbeats, and misses no change")
  func idleWatcher() {
    var limits = TestNode.limits
    (limits.streamHeartbeat, limits.idleTimeout) = (600_000, 600_000)
    let node = TestNode(limits: limits)
    let watcher = Self.send(node, "GET", "/v1/watch?map=quiet&from=now")
    node.advance(10_000)
    let polls = node.cores[0].shard.metrics.value(.readsParked)
    node.advance(60_000)
    let later = node.cores[0].shard.metrics.value(.readsParked)
    #expect(later == polls)
    _ = Self.send(node, "GET", "/v1/watch?map=other&from=now")
    node.advance(10_000)
    _ = Self.send(node, "PUT", "/v1/maps/quiet/k", body: "changed")
    node.advance(100)
    #expect(watcher.text.contains("changed"))
  }

  @Test("a watcher that asks for keepalives gets one each second, while its node has a lease")
  func keepalives() {
    let cluster = Self.cluster()
    let (eager, plain) = (cluster.nodes[0].connect(), Self.send(cluster.nodes[0], "GET", "/v1/watch?map=m"))
    eager.send(request("GET", "/v1/watch?map=m", "Kvd-Keepalive: true"))
    func count(_ client: TestClient) -> Int { client.text.split(separator: "\n").count { $0.hasPrefix(":keepalive ") } }
    cluster.advance(4_500)
    #expect(count(eager) == 5 && count(plain) == 0)
    cluster.nodes[0].lease = cluster.nodes[0].cores[0].monotonic
    cluster.advance(3_000)
    #expect(count(eager) == 5)
  }

  @Test("a linearizable poll waits for a change or its deadline", arguments: [0, 1])
  func linearizablePoll(node: Int) {
    let cluster = Self.cluster()
    let readers = ["changed", "same"].map { Self.send(cluster.nodes[node], "GET", "/\($0)?wait=3s&read=linearizable") }
    cluster.advance(2_000)
    _ = Self.send(cluster.nodes[0], "PUT", "/changed", body: "v")
    cluster.advance(100)
    #expect(readers.map { $0.takeAnswers().map(\.status) } == [[200], []])
    cluster.advance(1_200)
    #expect(readers[1].takeAnswers().map(\.status) == [404])
  }

  @Test("a linearizable poll does not report that nothing has changed unless a majority confirms its owner")
  func unconfirmedPoll() {
    let cluster = Self.cluster()
    let reader = Self.send(cluster.nodes[0], "GET", "/k?wait=1s&read=linearizable")
    cluster.advance(900)
    for other in [1, 2] { cluster.hold(0, other) }
    cluster.advance(300)
    #expect(reader.takeAnswers().isEmpty)
    for other in [1, 2] { cluster.hold(0, other, false) }
    cluster.advance(100)
    #expect(reader.takeAnswers().map(\.status) == [404])
  }

  @Test("a poll of a key outlasts an election, but ends with 503 on a node that stays cut off")
  func pollWithoutLease() {
    let cluster = Self.cluster()
    let reader = Self.send(cluster.nodes[0], "GET", "/k?wait=1h")
    cluster.advance(100)
    cluster.nodes[0].lease = 0
    cluster.advance(2_000)
    cluster.nodes[0].lease = .max
    cluster.advance(10_000)
    #expect(reader.takeAnswers().isEmpty)
    cluster.nodes[0].lease = cluster.nodes[0].cores[0].monotonic
    cluster.advance(6_000)
    let latecomer = Self.send(cluster.nodes[0], "GET", "/k?wait=1h")
    cluster.advance(10)
    #expect([reader, latecomer].flatMap { $0.takeAnswers().map(\.status) } == [503, 503])
  }

  @Test("a poll of a key ends with 503 when its map changes its mode", arguments: ["atomic", "cache"])
  func pollOfChangedMap(mode: String) {
    let node = TestNode()
    let readers = ["m", "other"].map { Self.send(node, "GET", "/v1/maps/\($0)/k?wait=30s") }
    node.advance(100)
    #expect(node.ask("PUT", "/v1/maps/m", body: "{\"mode\":\"\(mode)\"}").status == 200)
    node.advance(100)
    #expect(readers.map { $0.takeAnswers().map(\.status) } == [[503], []])
  }

  @Test("a waiter gets a lock whose time to live a plain put has shortened")
  func shortenedLock() {
    let cluster = Self.cluster()
    let waiter = Self.lock(cluster.nodes[0], "waiter")
    cluster.advance(10_000)
    _ = Self.send(cluster.nodes[0], "PUT", "/lock?ttl=1s", body: "holder")
    cluster.advance(2_200)
    #expect(waiter.takeAnswers().map(\.status) == [201])
  }
}
