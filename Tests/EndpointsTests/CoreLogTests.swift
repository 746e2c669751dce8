import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("Ordered logs")
struct CoreLogTests {
  /// Appends and answers the position, or the status if it failed.
  private func append(_ node: TestNode, _ text: String, to log: String = "orders", _ fields: String...) -> String {
    let answer = node.ask("POST", "/v1/logs/\(log)", fields, Array(text.utf8))
    return answer.status == 201 ? answer.text.prefix { $0 != "," }.filter(\.isNumber) : "\(answer.status)"
  }

  /// The values of a page.
  private func values(_ node: TestNode, _ query: String = "", log: String = "orders") -> [String] {
    node.ask("GET", "/v1/logs/\(log)\(query)").text.pieces(between: "\"value\":\"").dropFirst().map {
      String($0.prefix { $0 != "\"" })
    }
  }

  @Test("messages have positions without gaps, and are read back as they came", arguments: [1, 2, 3])
  func positions(cores: Int) {
    let node = TestNode(cores: cores)
    for number in 1...20 { #expect(append(node, "m\(number)") == "\(number)") }
    #expect(append(node, "other", to: "else") == "1")
    #expect(values(node) == (1...20).map { "m\($0)" })
    #expect(values(node, "?from=5&limit=3") == ["m5", "m6", "m7"])
    let one = node.ask("GET", "/v1/logs/orders/7")
    #expect(one.text == "m7")
    #expect(node.ask("GET", "/v1/logs/orders/21").status == 404)
    #expect(node.ask("GET", "/v1/logs/orders/0").status == 404)
    #expect(node.ask("GET", "/v1/logs/nothing").text.hasPrefix("{\"first\":1,\"last\":0,\"next\":1,"))
    let made = node.ask("POST", "/v1/logs/orders", [], Array("x".utf8))
    #expect(made["location"] == "/v1/logs/orders/21")
    node.checkAtRest()
  }

  @Test("a page says of each message what it is, ordinary or not")
  func mixture() {
    let node = TestNode()
    for text in ["plain", "say \"hi\"", "", "ü"] { _ = append(node, text) }
    #expect(node.ask("POST", "/v1/logs/orders", [], [0xFF]).status == 201)
    let json = ["Content-Type: application/json"]
    #expect(node.ask("POST", "/v1/logs/orders", json, Array("{\"a\":1}".utf8)).status == 201)
    let long = String(repeating: "long ", count: 1_000)
    for text in [long, "last"] { _ = append(node, text) }
    let values = [
      #""value":"plain""#, #""value":"say \"hi\"""#, #""value":"""#, #""value":"ü""#, #""value":"/w==","base64":true"#,
      #""type":"application/json","value":{"a":1}"#, #""value":"\#(long)""#, #""value":"last""#,
    ]
    let messages = values.enumerated().map { "{\"position\":\($0 + 1),\"time\":0,\($1)}" }
    #expect(
      node.ask("GET", "/v1/logs/orders").text.replacing(/"time":\d+/, with: "\"time\":0")
        == "{\"first\":1,\"last\":8,\"next\":9,\"messages\":[\(messages.joined(separator: ","))]}\n")
    node.checkAtRest()
  }

  @Test("each line is a message, however its end is written")
  func lines() {
    let node = TestNode(cores: 2)
    let text = "\u{FEFF}one\r\ntwo\n\nfour"
    let answer = node.ask("POST", "/v1/logs/orders?split=lines", [], Array(text.utf8))
    #expect(answer.text.hasPrefix("{\"first\":1,\"last\":4,"))
    #expect(values(node) == ["one", "two", "", "four"])
    #expect(node.ask("POST", "/v1/logs/orders?split=lines", [], []).status == 400)
    node.checkAtRest()
  }

  @Test("the envelope of /messages")
  func envelope() {
    let node = TestNode()
    for body in ["{\"data\":{\"text\":\"hi\"},\"meta\":{\"concern\":1}}", "{\"data\":[1, 2]}"] {
      #expect(node.ask("POST", "/messages", body: body).status == 201)
    }
    #expect(node.ask("GET", "/messages").text == "{\"data\":[{\"text\":\"hi\"},[1, 2]]}\n")
    for body in ["", "x", "[]", "{}", "{\"data\":1,\"meta\":2}", "{\"data\":1,\"meta\":{\"concern\":0}}"] {
      #expect(node.ask("POST", "/messages", body: body).status == 400, "\(body)")
    }
    #expect(node.ask("POST", "/messages", body: "{\"data\":1,\"meta\":{\"concern\":2}}").status == 503)
    node.checkAtRest()
  }

  @Test("an append is stored once under an idempotency key, also when its message was trimmed")
  func idempotency() {
    let node = TestNode(cores: 2)
    #expect(append(node, "a", to: "orders", "Idempotency-Key: one") == "1")
    #expect(append(node, "b") == "2")
    #expect(append(node, "a", to: "orders", "Idempotency-Key: one") == "1")
    #expect(append(node, "c", to: "orders", "Idempotency-Key: one") == "422")
    #expect(node.ask("PUT", "/v1/logs/orders", body: "{\"keep\":{\"messages\":1}}").status == 200)
    #expect(append(node, "d") == "3")
    node.advance(3_000)
    #expect(values(node) == ["d"])
    #expect(append(node, "a", to: "orders", "Idempotency-Key: one") == "1")
    #expect(values(node) == ["d"])
    node.advance(node.limits.idempotencyWindow + 1)
    #expect(append(node, "a", to: "orders", "Idempotency-Key: one") == "4")
    node.checkAtRest()
  }

  @Test("a log keeps what it is told to, and its memory comes back")
  func retention() {
    let node = TestNode(cores: 1)
    #expect(node.ask("PUT", "/v1/logs/orders", body: "{\"keep\":{\"messages\":100,\"age\":\"10s\"}}").status == 200)
    let large = String(repeating: "x", count: 1_000)
    for number in 1...5_000 { #expect(append(node, large) == "\(number)") }
    #expect(node.ask("GET", "/v1/logs/orders?limit=1").text.hasPrefix("{\"first\":4901,\"last\":5000,"))
    node.advance(2_000)
    #expect(node.usedBytes < 3 << 20, "\(node.usedBytes)")
    node.advance(10_000)
    #expect(node.ask("GET", "/v1/logs/orders").text.hasPrefix("{\"first\":5001,\"last\":5000,\"next\":5001,"))
    #expect(append(node, "new") == "5001")
    for body in ["", "x", "{\"keep\":1}", "{\"keep\":{\"messages\":0}}", "{\"keep\":{\"age\":\"x\"}}", "{\"kept\":{}}"]
    {
      #expect(node.ask("PUT", "/v1/logs/orders", body: body).status == 400, "\(body)")
    }
    node.checkAtRest()
  }

  @Test("a log that was removed begins anew")
  func removal() {
    let node = TestNode(cores: 2)
    #expect(node.ask("DELETE", "/v1/logs/orders").status == 404)
    for _ in 0..<3 { _ = append(node, "old") }
    #expect(node.ask("DELETE", "/v1/logs/orders").status == 204)
    #expect(values(node) == [])
    #expect(append(node, "new") == "1")
    #expect(values(node) == ["new"])
    #expect(node.ask("GET", "/v1/logs/orders/1").text == "new")
    node.checkAtRest()
  }

  @Test("readers wait for messages, and are answered when one comes or their time is over", arguments: [1, 2])
  func waiting(cores: Int) {
    let node = TestNode(cores: cores)
    let clients = (0..<80).map { node.connect($0 % cores) }
    for client in clients { client.send(request("GET", "/v1/logs/orders?wait=5s")) }
    node.settle()
    #expect(clients.allSatisfy { $0.takeAnswers().isEmpty })
    _ = append(node, "x")
    node.settle()
    #expect(clients.allSatisfy { $0.takeAnswers().first?.text.contains("\"value\":\"x\"") == true })
    clients[0].send(request("GET", "/v1/logs/orders?from=2&wait=5s"))
    node.advance(4_900)
    #expect(clients[0].takeAnswers().isEmpty)
    node.advance(200)
    #expect(clients[0].takeAnswers().first?.text.contains("\"next\":2,\"messages\":[]") == true)
    node.checkAtRest()
  }

  @Test("a stream shows every message once, and a browser resumes it", arguments: [1, 2])
  func stream(cores: Int) {
    let node = TestNode(cores: cores)
    _ = append(node, "one")
    let client = node.connect()
    client.send(request("GET", "/v1/logs/orders", ["Accept: text/event-stream"], nil))
    node.settle()
    #expect(client.takeMessages().hasSuffix("\r\n\r\nid: 1\ndata: one\n\n"))
    for text in ["two\nlines", "\u{0}"] {
      _ = append(node, text)
      node.settle()
    }
    #expect(client.takeMessages() == "id: 2\ndata: two\ndata: lines\n\nid: 3\ndata: \u{0}\n\n")
    node.advance(16_000)
    #expect(client.takeText() == ":\n")
    let next = node.connect()
    next.send(request("GET", "/v1/logs/orders", ["Accept: text/event-stream", "Last-Event-ID: 2"], nil))
    node.settle()
    #expect(next.takeMessages().hasSuffix("\r\n\r\nid: 3\ndata: \u{0}\n\n"))
    for gone in [client, next] { gone.reset() }
    node.advance(16_000)  // they were waiting for messages
    node.checkAtRest()
  }

  @Test("marks are plain positions while a client may reconnect to a node of 0.2.0", arguments: ["0.2.0", "0.3.0"])
  func marksBesideOlderNodes(version: String) {
    let cluster = TestCluster(3, factor: 3, versions: ["0.3.0", "0.3.0", version])
    cluster.advance(100)
    let (writer, reader) = (cluster.nodes[0].connect(), cluster.nodes[0].connect())
    writer.send(request("POST", "/v1/logs/orders", body: "m"))
    cluster.advance(100)
    reader.send(request("GET", "/v1/logs/orders", ["Accept: text/event-stream"], nil))
    cluster.advance(100)
    #expect(reader.takeText().contains(version == "0.2.0" ? "event: mark\nid: 1\n" : "event: mark\nid: 1-"))
  }

  @Test("clients of frames wait for messages at any node, and nobody waits behind them")
  func waitingAnywhere() {
    let cluster = TestCluster(3, factor: 3)
    cluster.advance(100)
    let partition = Array("orders".utf8).withUnsafeBytes { Int(KeyRef.log($0).partition.rawValue) }
    for node in cluster.nodes.indices {
      let reader = FrameClient(cluster.nodes[node])
      var terms = OperationTerms()
      terms.range = FrameRange(from: UInt64(node + 1), count: 10, bytes: 4_096)
      terms.concern = FrameConcern(write: .majority, read: .local, timeout: 5_000)
      reader.send(FrameClient.Step(operation: .readMessages, answer: .reply, key: "orders", terms: terms))
      cluster.advance(10)
      #expect(reader.statuses().isEmpty, "of \(partition % 3), at \(node)")
      let client = cluster.nodes[node].connect()
      client.send(request("POST", "/v1/logs/orders", body: "m"))
      cluster.advance(10)
      #expect(client.takeAnswers().map(\.status) == [201] && reader.statuses() == [200])
    }
    cluster.checkAtRest()
  }

  @Test("followers of a log get the next message at once after its partition was handed over")
  func followingAcrossHandOver() {
    let cluster = TestCluster(3, factor: 3)
    cluster.advance(100)
    let partition = Array("orders".utf8).withUnsafeBytes { KeyRef.log($0).partition }
    let streams = cluster.nodes.map { $0.connect() }
    for stream in streams { stream.send(request("GET", "/v1/logs/orders", ["Accept: text/event-stream"], nil)) }
    cluster.advance(10)
    let order = (1...3).map { MemberSlot((Int(partition.rawValue) + $0) % 3) }
    cluster.apply(.place([.init(partition: partition, replicas: SlotList(order))]))
    cluster.publish()
    for _ in 0..<5 {
      cluster.advance(100)
      cluster.govern()
    }
    #expect(cluster.topology.partitions[Int(partition.rawValue)].owner == order[0])
    cluster.nodes[0].connect().send(request("POST", "/v1/logs/orders", body: "m"))
    cluster.advance(100)
    for stream in streams { #expect(stream.takeMessages().hasSuffix("id: 1\ndata: m\n\n")) }
  }

  @Test("a long poll at any node is told of a removal, whenever that comes", arguments: [100, 3_000, 7_000])
  func removal(after milliseconds: Int) {
    let cluster = TestCluster(3, factor: 3)
    cluster.advance(100)
    let writer = cluster.nodes[0].connect()
    writer.send(request("POST", "/v1/logs/orders", body: "m"))
    cluster.advance(100)
    let readers = cluster.nodes.map { $0.connect() }
    for reader in readers { reader.send(request("GET", "/v1/logs/orders?from=2&wait=30s")) }
    cluster.advance(milliseconds)
    writer.send(request("DELETE", "/v1/logs/orders"))
    cluster.advance(100)
    for reader in readers { #expect(reader.takeAnswers().first?.text.contains("\"next\":1,") == true) }
  }

  @Test("a reader that is woken behind a write that waits for the lease gets its message", arguments: [false, true])
  func wokenBehindWrite(isPlanted: Bool) {
    let cluster = TestCluster(3, factor: 3, owner: 0, mutation: isPlanted ? .forgetsWakeUp : nil)
    cluster.advance(100)
    let (writer, reader) = (cluster.nodes[0].connect(), cluster.nodes[0].connect())
    reader.send(request("GET", "/v1/logs/orders?wait=5s"))
    cluster.advance(100)
    cluster.nodes[0].lease = 0
    writer.send(request("POST", "/v1/logs/orders", body: "m"))
    cluster.advance(50)
    cluster.nodes[0].lease = .max
    cluster.advance(300)
    #expect(writer.takeAnswers().map(\.status) == [201])
    #expect(reader.takeAnswers().map { $0.text.contains("\"value\":\"m\"") } == (isPlanted ? [] : [true]))
  }

  @Test("who asks for what is yet to come gets the next messages, at any node")
  func fromNow() {
    let cluster = TestCluster(3, factor: 3)
    cluster.advance(100)
    let writer = cluster.nodes[0].connect()
    func append(_ text: String) {
      writer.send(request("POST", "/v1/logs/orders", body: text))
      cluster.advance(10)
      #expect(writer.takeAnswers().map(\.status) == [201])
    }
    append("old")
    for (number, node) in cluster.nodes.enumerated() {
      let (reader, stream) = (node.connect(), node.connect())
      reader.send(request("GET", "/v1/logs/orders?from=now&wait=5s"))
      stream.send(request("GET", "/v1/logs/orders?from=now", ["Accept: text/event-stream"], nil))
      cluster.advance(10)
      #expect(reader.takeAnswers().isEmpty)
      for text in ["a\(number)", "b\(number)"] { append(text) }
      let first = 2 + 2 * number
      let page = reader.takeAnswers().first?.text ?? ""
      #expect(page.contains("\"next\":\(first + 1),") && page.contains("\"value\":\"a\(number)\""), "\(page)")
      let events = stream.takeMessages()
      #expect(events.hasSuffix("\r\n\r\nid: \(first)\ndata: a\(number)\n\nid: \(first + 1)\ndata: b\(number)\n\n"))
      reader.send(request("GET", "/v1/logs/orders?from=now"))
      cluster.advance(10)
      #expect(reader.takeAnswers().first?.text.contains("\"next\":\(first + 2),\"messages\":[]") == true)
      stream.reset()
    }
    cluster.advance(16_000)  // the streams' questions were waiting
    cluster.checkAtRest()
  }

  @Test("all copies have the same messages; a failover takes back nothing that was read", arguments: [nil, 1, 2, 3])
  func failover(seed: UInt64?) {
    let cluster = TestCluster(3, cores: seed == nil ? 1 : 2, seed: seed, factor: 3)
    cluster.advance(100)
    let partition = Array("orders".utf8).withUnsafeBytes { Int(KeyRef.log($0).partition.rawValue) }
    let owner = partition % 3
    let client = cluster.nodes[(owner + 1) % 3].connect()
    func ask(_ bytes: [UInt8]) -> Answer? {
      client.send(bytes)
      cluster.advance(10)
      return client.takeAnswers().first
    }
    for number in 1...5 {
      #expect(ask(request("POST", "/v1/logs/orders", body: "m\(number)"))?.status == 201)
    }
    // One more, which only its owner has.
    for other in 0..<3 where other != owner { cluster.hold(owner, other) }
    let late = cluster.nodes[owner].connect()
    late.send(request("POST", "/v1/logs/orders", ["Idempotency-Key: late", "Kvd: x"], Array("late".utf8)))
    cluster.settle()
    late.send(request("GET", "/v1/logs/orders?from=6"))
    cluster.settle()
    #expect(late.takeAnswers().isEmpty)
    cluster.apply(.setState(NodeID(high: UInt64(owner + 1), low: 7), .down))
    cluster.publish(to: (0..<3).filter { $0 != owner })
    for _ in 0..<5 {
      cluster.govern()
      cluster.advance(100)
    }
    #expect(ask(request("POST", "/v1/logs/orders", body: "m6"))?.text.contains("\"position\":6,") == true)
    let all = ask(request("GET", "/v1/logs/orders"))?.text ?? ""
    #expect(all.pieces(between: "\"value\":\"m").count == 7, "\(all)")
    for other in 0..<3 where other != owner { cluster.hold(owner, other, false) }
    cluster.apply(.setState(NodeID(high: UInt64(owner + 1), low: 7), .active))
    cluster.publish()
    for _ in 0..<20 {
      cluster.advance(200)
      cluster.govern()
    }
    let digests = cluster.nodes.map { node in
      (0..<node.count).reduce(into: UInt64(0)) { sum, core in
        if node.cores[core].shard.partitions.contains(partition) {
          sum = node.cores[core].shard.liveDigest(of: partition)
        }
      }
    }
    #expect(digests[0] != 0 && digests.allSatisfy { $0 == digests[0] }, "\(digests)")
    cluster.advance(6_000)  // what a deposed owner repeats ends with its time
    cluster.checkAtRest()
  }
}

extension String {
  /// What is between the places where another text stands.
  fileprivate func pieces(between separator: String) -> [String] {
    var pieces = [""]
    var rest = self[...]
    while let first = rest.first {
      if rest.hasPrefix(separator) {
        pieces.append("")
        rest = rest.dropFirst(separator.count)
      } else {
        pieces[pieces.count - 1].append(first)
        rest = rest.dropFirst()
      }
    }
    return pieces
  }
}
