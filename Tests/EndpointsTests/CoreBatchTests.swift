import Testing

@testable import Basics
@testable import EngineTestSupport
@testable import Topology

@Suite("Batches, and what their request says")
struct CoreBatchTests {
  private func batch(_ operations: String...) -> String { "[" + operations.joined(separator: ",") + "]" }
  private func operation(_ op: String, _ key: String, _ rest: String = "") -> String {
    "{\"op\":\"\(op)\",\"key\":\"\(key)\"\(rest)}"
  }

  @Test("sent again with its Idempotency-Key it changes nothing again", arguments: [1, 2])
  func repeated(cores: Int) {
    let node = TestNode(cores: cores)
    let (a, b) = (node.key(on: 0), node.key(on: cores - 1, 1))
    let all = batch(
      operation("incr", a), operation("incr", a), operation("put", b, ",\"value\":1"), operation("get", a))
    let first = node.ask("POST", "/v1/batch", "Idempotency-Key: one", body: all)
    #expect(first.status == 200)
    #expect(node.ask("POST", "/v1/batch", "Idempotency-Key: one", body: all, core: cores - 1).text == first.text)
    #expect(node.ask("GET", "/" + a).text == "2")
    // Each of its writes is known by its place.
    let other = batch(operation("incr", a, ",\"by\":7"), operation("incr", a))
    let mixed = node.ask("POST", "/v1/batch", "Idempotency-Key: one", body: other).text
    #expect(mixed.contains("\"status\":422") && mixed.contains("\"value\":\"2\""))
    #expect(node.ask("POST", "/v1/batch", "Idempotency-Key: two", body: all).status == 200)
    #expect(node.ask("GET", "/" + a).text == "4")
    node.checkAtRest()
  }

  @Test(
    "operations that repeat the text of the previous one have the results of separate batches",
    arguments: [
      #"{"op":"put","key":"K","value":"V"}"#, #"{ "op": "put", "map": "m", "key": "K", "value": "V", "ttl": "1h" }"#,
      #"{"value":"V","key":"K","op":"put"}"#, #"{"op":"put","key":"K","value":"V","if-none-match":"*"}"#,
      #"{"op":"put","key":"K","value":"V","base64":true}"#, #"{"op":"incr","key":"K","by":3}"#,
      #"{"op":"incr","key":"K","value":"V"}"#,
    ])
  func repetitions(form: String) {
    let long = String(repeating: "k", count: TestNode.limits.key + 1)
    let pairs =
      [("a", "YQ=="), ("b", "Yg=="), ("", ""), ("c", ""), (long, ""), ("d", "Yw=="), ("a", "ZA==")]
      + [(#"\u0065"#, "ZQ=="), ("f", #"Z\u0067=="#), ("é", "Zg=="), ("g", "Zw=="), ("h", "aA==")]
    let map = form.contains("map") ? #","map":"m""# : ""
    let operations =
      pairs.map { form.replacing("V", with: $1).replacing("K", with: $0) }
      + pairs.map { operation("get", $0.0, map) }
    let (together, apart) = (TestNode(), TestNode())
    let expected = operations.map { apart.ask("POST", "/v1/batch", body: batch($0)).text.dropFirst().dropLast(2) }
    let answer = together.ask("POST", "/v1/batch", body: "[" + operations.joined(separator: ",") + "]")
    #expect(answer.text == "[" + expected.joined(separator: ",") + "]\n")
  }

  @Test("it has no more writes for a partition than their results are remembered")
  func tooMany() {
    var limits = TestNode.limits
    limits.idempotencyKeys = 3
    let node = TestNode(limits: limits)
    let all = "[" + [String](repeating: operation("incr", "n"), count: 4).joined(separator: ",") + "]"
    #expect(node.ask("POST", "/v1/batch", "Idempotency-Key: one", body: all).status == 413)
    #expect(node.ask("GET", "/n").status == 404)
    let long = String(repeating: "k", count: 250)
    #expect(node.ask("POST", "/v1/batch", "Idempotency-Key: \(long)", body: batch(operation("get", "n"))).status == 400)
    node.checkAtRest()
  }

  @Test("query words hold for each operation, and none is left out silently")
  func words() {
    let node = TestNode()
    let all = batch(operation("put", "a", ",\"value\":1"), operation("put", "b", ",\"value\":1,\"w\":1"))
    let answer = node.ask("POST", "/v1/batch?w=3&timeout=1s", body: all).text
    #expect(answer.hasPrefix("[{\"status\":503") && answer.contains("{\"status\":201"))
    for word in ["ttl=5s", "at=/a", "op=incr", "min-revision=1-1-1", "colour=red", "w=many", "timeout=never"] {
      #expect(node.ask("POST", "/v1/batch?\(word)", body: all).status == 400, "\(word)")
    }
    #expect(node.ask("POST", "/v1/batch", "If-None-Match: *", body: all).status == 400)
    #expect(node.ask("GET", "/a").status == 404)
    #expect(node.ask("PUT", "/v1/maps/m?ttl=5s", body: "{}").status == 400)
    #expect(node.ask("PUT", "/v1/maps/m", "If-None-Match: *", body: "{}").status == 400)
    node.checkAtRest()
  }

  @Test("a read sees what was sent before it on its connection, without waiting for the answer")
  func pipelined() {
    let cluster = TestCluster(3, factor: 3)
    for number in 0..<12 {
      let client = cluster.nodes[0].connect()
      let key = "/p\(number)"
      let requests = [
        request("GET", key), request("PUT", key, body: "1"), request("GET", key), request("POST", key + "?op=incr"),
        request("GET", key + "?at="), request("HEAD", key), request("DELETE", key), request("GET", key),
      ]
      client.send(requests.flatMap { $0 })
      cluster.settle()
      let answers = client.takeAnswers { $0 == 5 }
      #expect(answers.map(\.status) == [404, 201, 200, 200, 200, 200, 204, 404])
      #expect(answers.count == 8 && answers[2].text == "1" && answers[4].text == "2")
    }
    cluster.checkAtRest()
  }

  @Test(
    "a read sees what the batch wrote before it, whoever owns the key",
    arguments: [MapSettings.Mode.replicated, .cache])
  func order(mode: MapSettings.Mode) {
    let cluster = TestCluster(2, factor: 2)
    cluster.set("m") { $0.mode = mode }
    // Until then copies that an earlier owner gave might be good.
    cluster.advance(1500)
    for number in 0..<8 {
      let map = ",\"map\":\"m\""
      let key = "k\(number)"
      let all = batch(
        operation("get", key, map), operation("put", key, map + ",\"value\":\"one\""), operation("get", key, map),
        operation("incr", "n" + key, map), operation("get", "n" + key, map),
        operation("put", key, map + ",\"value\":\"two\""),
        operation("get", key, map), operation("delete", key, map), operation("get", key, map))
      for node in cluster.nodes {
        let client = node.connect()
        client.send(request("POST", "/v1/batch", body: all))
        cluster.settle()
        let text = client.takeAnswers().map(\.text).joined()
        let values = text.split(separator: "{").dropFirst().map { part in
          part.split(separator: "\"value\":\"").dropFirst().first.map { String($0.prefix { $0 != "\"" }) } ?? ""
        }
        #expect(values.count == 9 && values[2] == "one" && values[6] == "two" && values[8] == "", "\(text)")
        #expect(values.count == 9 && values[3] == values[4], "\(text)")
      }
    }
    cluster.checkAtRest()
  }

  @Test("the fast path gives the results of the general path, which a timeout selects", arguments: [1, 2])
  func fastPath(cores: Int) {
    let values = [
      "", "plain", "a \\\"quote\\\"", "é", String(repeating: "x", count: 768), String(repeating: "x", count: 769),
    ]
    let puts = values.enumerated().map { operation("put", "k\($0 % 5)", ",\"value\":\"\($1)\"") }
    let gets = (0...5).map { operation("get", "k\($0)") } + [operation("get", "touched")]
    let all = "[" + (puts + gets + puts.prefix(2) + gets.prefix(2)).joined(separator: ",") + "]"
    let texts = ["", "?timeout=5s"].map { query in
      let node = TestNode(cores: cores)
      #expect(node.ask("PUT", "/touched", body: "v").status == 201)
      #expect(node.ask("GET", "/touched?touch=1h").status == 200)
      let answer = node.ask("POST", "/v1/batch" + query, body: all)
      #expect(answer.status == 200)
      node.checkAtRest()
      return answer.text
    }
    #expect(texts[0] == texts[1])
  }
}
