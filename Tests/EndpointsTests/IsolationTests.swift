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
