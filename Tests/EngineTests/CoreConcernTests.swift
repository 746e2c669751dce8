import Testing

@testable import Basics
@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport
@testable import Wire

@Suite("Write concerns")
struct CoreConcernTests {
  /// A cluster whose first node owns everything. The second one has copies, and says so when a test has it `confirm`:
  /// until then nothing travels between them.
  private func cluster(cores: Int = 2, limits: Limits = TestNode.limits, seed: UInt64? = nil) -> (TestCluster, TestNode)
  {
    let cluster = TestCluster(2, cores: cores, limits: limits, seed: seed, factor: 2, owner: 0)
    cluster.advance(100)
    return (cluster, cluster.nodes[0])
  }

  /// The second node gets all records, and the first one hears of it.
  private func confirm(_ cluster: TestCluster) { cluster.advance(5) }

  /// How many operations of a node wait.
  private func waiting(_ node: TestNode) -> Int {
    (0..<node.count).reduce(0) { $0 + node.cores[$1].operations.postponed.count }
  }

  @Test("a parked write's answer keeps its place, and others don't wait", arguments: [nil, 1, 2, 3])
  func order(seed: UInt64?) {
    let (cluster, node) = cluster(seed: seed)
    let client = node.connect(0)
    let other = node.connect(0)
    for core in 0..<2 {
      client.send(request("PUT", "/" + node.key(on: core), body: "value"))
      client.send(request("GET", "/" + node.key(on: core)))
    }
    other.send(request("GET", "/nothing"))
    node.settle()
    #expect(client.takeAnswers().isEmpty)
    #expect(other.takeAnswers().map(\.status) == [404])
    #expect(waiting(node) == 4, "the writes, and the reads of their keys")
    confirm(cluster)
    #expect(client.takeAnswers().map(\.status) == [201, 200, 201, 200])
    cluster.checkAtRest()
  }

  @Test("a write whose concern isn't met in time is unknown, and a late word about it does nothing")
  func timeout() {
    let (cluster, node) = cluster()
    let client = node.connect(0)
    client.send(request("PUT", "/\(node.key(on: 0))?timeout=300ms", body: "1"))
    client.send(request("PUT", "/\(node.key(on: 1))?timeout=2s&w=all", body: "2"))
    node.settle()
    #expect(waiting(node) == 2)
    node.advance(290)
    #expect(client.takeAnswers().isEmpty)
    node.advance(30)
    let answers = client.takeAnswers()
    #expect(answers.map(\.status) == [504])
    #expect(answers[0].text.contains("Unknown"))
    #expect(waiting(node) == 1)
    node.advance(2_000)
    #expect(client.takeAnswers().map(\.status) == [504])
    #expect(waiting(node) == 0)
    confirm(cluster)
    #expect(client.takeAnswers().isEmpty)
    #expect(node.ask("GET", "/" + node.key(on: 0)).text == "1")
    cluster.checkAtRest()
  }

  @Test("frames: a parked operation is covered by no ACK until its concern is met", arguments: [nil, 1, 2, 3])
  func frames(seed: UInt64?) {
    let (cluster, node) = cluster(seed: seed)
    let client = FrameClient(node)
    client.send(.put, node.key(on: 0), "here", .ack)
    client.send(.increment, node.key(on: 1))
    client.send(.get, node.key(on: 0))
    node.settle()
    #expect(client.take() == [])
    confirm(cluster)
    let all = client.take()
    #expect(all.contains(.reply(id: 3, index: 0, status: 200, body: Array("here".utf8))))
    #expect(all.contains(.reply(id: 2, index: 0, status: 201, body: [0x31])))
    #expect(all.contains(.ack(id: 3, operations: 3)) || all.contains(.ack(id: 1, operations: 1)))
    cluster.checkAtRest()
  }

  @Test("elements of a batch wait for their concerns")
  func batch() {
    let (cluster, node) = cluster()
    let client = node.connect(0)
    let body = (0..<4).map { "{\"op\":\"put\",\"key\":\"\(node.key(on: $0 % 2, $0))\",\"value\":\"v\",\"w\":2}" }
    client.send(request("POST", "/v1/batch", body: "[" + body.joined(separator: ",") + "]"))
    node.settle()
    #expect(client.takeAnswers().isEmpty)
    #expect(waiting(node) == 4)
    confirm(cluster)
    let answers = client.takeAnswers()
    #expect(answers.count == 1)
    #expect(answers.first?.text.split(separator: "201").count == 5)
    cluster.checkAtRest()
  }

  @Test("what isn't admitted isn't applied")
  func refusal() {
    let (cluster, node) = cluster()
    for core in 0..<2 {
      let answer = node.ask("PUT", "/\(node.key(on: core))?w=3", body: String(repeating: "v", count: 50_000))
      #expect(answer.status == 503)
      #expect(answer["retry-after"] == "1")
      #expect(answer.text.contains("Not applied"))
    }
    #expect(node.keys == 0)
    cluster.checkAtRest()
  }

  @Test("parked writes are bounded: one too many isn't applied")
  func bound() {
    var limits = TestNode.limits
    limits.waitingAnswers = 3
    let (cluster, node) = cluster(cores: 1, limits: limits)
    let clients = (0..<5).map { _ in node.connect(0) }
    for n in 0..<5 {
      clients[n].send(request("PUT", "/k\(n)", body: "v"))
      node.settle()
    }
    #expect(node.keys == 3)
    confirm(cluster)
    #expect(clients.map { $0.takeAnswers().map(\.status) } == [[201], [201], [201], [503], [503]])
    cluster.checkAtRest()
  }

  @Test("a client that goes away while its write is parked is forgotten", arguments: [nil, 1, 2, 3])
  func goneClient(seed: UInt64?) {
    let (cluster, node) = cluster(seed: seed)
    for core in 0..<2 {
      let client = node.connect(0)
      client.send(request("PUT", "/" + node.key(on: core), body: "v"))
      node.settle()
      client.reset()
      node.settle()
    }
    confirm(cluster)
    cluster.checkAtRest()
  }

  @Test("a retry with an idempotency key waits for the first write's concern")
  func idempotency() {
    let (cluster, node) = cluster(cores: 1)
    let clients = (0..<2).map { _ in node.connect(0) }
    for client in clients { client.send(request("PUT", "/k", ["Idempotency-Key: once"], Array("v".utf8))) }
    node.settle()
    #expect(waiting(node) == 2)
    #expect(clients[1].takeAnswers().isEmpty)
    confirm(cluster)
    #expect(clients.map { $0.takeAnswers().map(\.status) } == [[201], [201]])
    cluster.checkAtRest()
  }

  @Test("a lone node parks nothing and knows which concerns it can't reach")
  func alone() {
    let node = TestNode()
    for w in ["1", "majority", "all"] { #expect(node.ask("PUT", "/k?w=\(w)", body: "v").status < 300) }
    #expect(node.ask("PUT", "/k?w=2", body: "v").status == 503)
    for w in ["0", "-1", "1025", "some", ""] { #expect(node.ask("PUT", "/k?w=\(w)", body: "v").status == 400) }
    for timeout in ["0", "x", "2d"] { #expect(node.ask("PUT", "/k?timeout=\(timeout)", body: "v").status == 400) }
    #expect(node.ask("PUT", "/k?timeout=2s", body: "v").status == 200)
    let parked = node.cores[0].operations.postponed.count
    #expect(parked == 0)
  }

  @Test("the wheel of deadlines answers everyone once, at the right tick", arguments: 0..<8)
  func wheel(seed: UInt64) {
    var random = TestRandom(seed: seed)
    var waiting = PostponedOperations()
    var now: UInt64 = 1_000 + seed
    var open: [WaitToken: UInt64] = [:]
    let nobody = ReplyTarget.nobody
    for _ in 0..<2_000 {
      switch random.below(4) {
      case 0, 1:
        let deadline = now + UInt64(random.below(random.chance(4) ? 10_000 : 300))
        let token = waiting.add(
          Requester(reply: nobody, core: 0), .concern, .put, PartitionID(0), deadline: deadline, now: now,
          result: OperationResult(status: .ok))
        open[token] = deadline
      case 2:
        guard let token = open.keys.min(by: { $0.rawValue < $1.rawValue }), random.chance(3) else { continue }
        open[token] = nil
        waiting.remove(token)?.result.value.deallocate()
        let found = waiting.find(token) != nil
        #expect(!found)
      default:
        now += UInt64(random.below(random.chance(10) ? 5_000 : 20))
        for token in waiting.expired(now: now) {
          #expect(open.removeValue(forKey: token).map { $0 <= now } == true)
          waiting.remove(token)?.result.value.deallocate()
        }
        // None waits for more than a tick beyond its deadline.
        for deadline in open.values where deadline + 16 < now { Issue.record("late: \(deadline) at \(now)") }
      }
      let count = waiting.count
      #expect(count == open.count)
    }
  }
}
