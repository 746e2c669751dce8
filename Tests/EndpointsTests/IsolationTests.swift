import Testing

@testable import Engine
@testable import EngineTestSupport

@Suite("One client's requests do not affect another's")
struct IsolationTests {
  @Test("pipelined edits of a large value yield to other clients, and keep their order", arguments: [0, 1])
  func edits(clientCore: Int) {
    let node = TestNode(cores: 2)
    let key = node.key(on: 0)
    #expect(node.ask("PUT", "/\(key)", [], bytes(300_000)).status == 201)
    let (editor, other) = (node.connect(clientCore), node.connect())
    let appends = (0..<20).flatMap { _ in request("POST", "/\(key)?op=append", body: "x") }
    editor.send(appends + request("GET", "/\(key)") + request("PUT", "/\(key)", body: "last"))
    for core in [1, 0] { node.turn(core) }
    other.send(request("GET", "/\(key)"))
    node.settle()
    #expect(other.takeAnswers().map { 300_001...300_002 ~= $0.body.count } == [true])
    #expect(editor.takeAnswers().dropFirst(20).map(\.body.count) == [300_020, 0])
    #expect(node.ask("GET", "/\(key)").text == "last")
    node.checkAtRest()
  }

  @Test("reports for many clients take turns, and delay neither keys nor probes")
  func reports() {
    let node = TestNode(cores: 1)
    let clients = (Array(repeating: "/v1/ring", count: 10) + ["/k", "/livez"]).map { target in
      let client = node.connect()
      client.send(request("GET", target))
      return client
    }
    for _ in 0..<2 { node.turn(0) }
    #expect(clients.dropFirst(2).map { $0.takeAnswers().count } == Array(repeating: 0, count: 8) + [1, 1])
    node.settle()
    #expect(clients.prefix(10).allSatisfy { $0.takeAnswers().map(\.status) == [200] })
    node.checkAtRest()
  }

  @Test("an edit whose timeout passes behind other edits is not applied")
  func timeoutInBacklog() {
    let node = TestNode(cores: 1)
    #expect(node.ask("PUT", "/k", [], bytes(300_000)).status == 201)
    let editor = node.connect()
    let appends = (0..<5).flatMap { _ in request("POST", "/k?op=append", body: "x") }
    editor.send(appends + request("POST", "/k?op=append&timeout=50ms", body: "late") + request("GET", "/k"))
    node.turn(0)
    node.tick(nanoseconds: 100_000_000)
    node.settle()
    let answers = editor.takeAnswers().suffix(2)
    #expect(answers.map(\.status) == [503, 200] && answers.last?.body.count == 300_005)
    node.checkAtRest()
  }

  @Test("a large batch yields to other clients, but not to its own", arguments: [1, 2], [false, true])
  func batch(cores: Int, disconnects: Bool) {
    let node = TestNode(cores: cores)
    let (client, other) = (node.connect(), node.connect())
    let value = String(repeating: "v", count: 200)
    let pairs = (0..<2500).map {
      #"{"op":"put","key":"k\#($0)","value":"\#(value)\#($0)"},{"op":"get","key":"k\#($0)"}"#
    }
    let batch = "[\(pairs.joined(separator: ",")),{\"op\":\"get\",\"key\":\"\"}]"
    client.send(request("POST", "/v1/batch", body: batch) + request("GET", "/k2499"))
    for _ in 0..<1000 where node.cores[0].keyCount == 0 { node.turn(0) }
    other.send(request("GET", "/k2499"))
    if disconnects { client.reset() }
    node.settle()
    #expect(other.takeAnswers().map(\.status) == [404])
    #expect(node.ask("GET", "/k2499").status == 200)
    if !disconnects {
      let answers = client.takeAnswers()
      #expect(answers.map(\.status) == [200, 200])
      let results = answers[0].text.split(separator: "}" as Character)
      #expect(results[5000].hasPrefix(#",{"status":400,"code":"invalid","detail":"The key is empty"#))
      #expect(results.last == "]\n")
      #expect((0..<2500).allSatisfy { results[2 * $0 + 1].hasSuffix("\"\(value)\($0)\"") })
    }
    node.checkAtRest()
  }

  @Test("a write wakes only the long polls of its key, and the others are freed when they end", arguments: [1, 3])
  func pollsByKey(nodes: Int) {
    let cluster = TestCluster(nodes, factor: nodes)
    cluster.settle()
    let (node, key) = (cluster.nodes[0], cluster.key(of: 0))
    let neighbour = (0...).lazy.map { "n\($0)" }.first { node.partition(of: $0) == node.partition(of: key) }!
    let pollers = (0..<160).map { _ in node.connect() }
    for (index, poller) in pollers.enumerated() {
      poller.send(request("GET", "/\(index < 80 ? key : neighbour)?wait=1s"))
    }
    cluster.settle()
    node.connect().send(request("PUT", "/\(key)", body: "v"))
    cluster.advance(1100)
    let statuses = pollers.flatMap { $0.takeAnswers() }.map(\.status)
    #expect(statuses == (0..<160).map { $0 < 80 ? 200 : 404 })
    let (waits, isWaiting) = (
      node.cores[0].shard.metrics.value(.readsParked), node.cores[0].operations.readers.isWaiting
    )
    #expect(waits == 160 && !isWaiting)
  }

  @Test("a long poll of a missing key outlasts an uncommitted write to its partition")
  func longPoll() {
    let cluster = TestCluster(3, factor: 3)
    cluster.settle()
    let (node, key) = (cluster.nodes[0], cluster.key(of: 0))
    let neighbour = (0...).lazy.map { "n\($0)" }.first { node.partition(of: $0) == node.partition(of: key) }!
    let (writer, poller) = (node.connect(), node.connect())
    writer.send(request("PUT", "/\(neighbour)", body: "v"))
    poller.send(request("GET", "/\(key)?wait=2s"))
    cluster.advance(1900)
    #expect(writer.takeAnswers().map(\.status) == [201] && poller.takeAnswers().isEmpty)
    cluster.advance(200)
    #expect(poller.takeAnswers().map(\.status) == [404])
  }

  @Test("idle logs are not looked at, and every copy frees the messages of a busy one")
  func logs() {
    let cluster = TestCluster(3, factor: 3, owner: 0)
    cluster.apply(.setLevel(1))
    cluster.publish()
    let client = cluster.nodes[0].connect()
    client.send(request("PUT", "/v1/logs/l", body: #"{"keep":{"messages":5}}"#))
    for _ in 0..<100 {
      client.send(request("POST", "/v1/logs/l", [], bytes(1000)))
      cluster.advance(10)
    }
    #expect(client.takeAnswers().count { $0.status == 201 } == 100)
    #expect(cluster.nodes.map { $0.cores[0].shard.store.liveBytes }.max()! < 20_000)
    cluster.advance(3000)
    #expect(cluster.nodes.map { $0.cores[0].shard.store.trims.deadline } == [.max, .max, .max])
  }
}
