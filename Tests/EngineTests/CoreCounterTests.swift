import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Wire

@Suite("Bounds of counters, and times to live that stay")
struct CoreCounterTests {
  @Test("a counter stops at its bound, and starts anew when the time of the first request is over", arguments: [1, 2])
  func window(cores: Int) {
    let node = TestNode(cores: cores)
    for core in 0..<cores {
      let path = "/" + node.key(on: core)
      let hit = path + "?op=incr&max=3&ttl=60s&renew=false"
      for sum in 1...3 {
        #expect(node.ask("POST", hit).text == "\(sum)")
        node.advance(10_000)
      }
      let refused = node.ask("POST", hit)
      #expect(refused.status == 409 && refused.text.contains("max"))
      let read = node.ask("GET", path)
      #expect(read.text == "3" && read["kvd-ttl"] == "30000ms")
      node.advance(30_001)
      #expect(node.ask("POST", hit).text == "1")
      #expect(node.ask("POST", path + "?op=incr&max=3&ttl=60s&renew=true").text == "2")
    }
    node.checkAtRest()
  }

  @Test("a bound holds in its direction alone, and a refused first count makes no key")
  func directions() {
    let node = TestNode()
    #expect(node.ask("POST", "/stock?op=incr&by=-1&min=0").status == 409)
    #expect(node.ask("GET", "/stock").status == 404)
    #expect(node.ask("PUT", "/stock", body: "5").status == 201)
    #expect(node.ask("POST", "/stock?op=incr&by=-1&max=2").text == "4")
    #expect(node.ask("POST", "/stock?op=incr&by=1&max=2").status == 409)
    #expect(node.ask("POST", "/stock?op=incr&by=-4&min=0&max=2").text == "0")
    #expect(node.ask("POST", "/stock?op=incr&by=-1&min=0").status == 409)
    #expect(node.ask("POST", "/stock?op=incr&by=0&min=7").text == "0")
    node.checkAtRest()
  }

  @Test("with renew=false every write leaves a key the time that it has")
  func renewal() {
    let node = TestNode()
    let writes = [("PUT", "?"), ("PUT", "?ttl=5s&"), ("POST", "?op=append&ttl=5s&"), ("PUT", "?at=&ttl=5s&")]
    for (method, query) in writes {
      #expect(node.ask("PUT", "/mortal?ttl=60s", body: "1").status < 300)
      #expect(node.ask("PUT", "/immortal", body: "1").status < 300)
      node.advance(10_000)
      for key in ["/mortal", "/immortal"] {
        #expect(node.ask(method, key + query + "renew=false", body: "2").status == 200, "\(query)")
      }
      #expect(node.ask("GET", "/mortal")["kvd-ttl"] == "50000ms", "\(query)")
      #expect(node.ask("GET", "/immortal")["kvd-ttl"] == nil, "\(query)")
    }
    #expect(node.ask("PUT", "/new?ttl=5s&renew=false", body: "1").status == 201)
    #expect(node.ask("GET", "/new")["kvd-ttl"] == "5000ms")
    node.checkAtRest()
  }

  @Test("what bounds and renew don't go with is refused")
  func refusals() {
    let node = TestNode()
    let wrong = [
      ("GET", "?max=1"), ("PUT", "?max=1"), ("POST", "?op=append&min=1"), ("POST", "?op=incr&max=x"),
      ("POST", "?op=incr&min=2&max=1"), ("DELETE", "?renew=false"), ("PUT", "?renew=no"),
    ]
    for (method, query) in wrong { #expect(node.ask(method, "/k" + query, body: "1").status == 400, "\(query)") }
    let batch = """
      [{"op":"incr","key":"n","max":1,"ttl":"9s","renew":false},{"op":"incr","key":"n","max":1},
       {"op":"put","key":"n","value":"0","renew":false},{"op":"get","key":"n","min":0},
       {"op":"put","key":"n","value":"1","max":1}]
      """
    let answer = node.ask("POST", "/v1/batch", body: batch)
    let statuses = answer.text.split(separator: "\"status\":").dropFirst().map { $0.prefix(3) }
    #expect(statuses == ["201", "409", "200", "400", "400"])
    #expect(node.ask("GET", "/n")["kvd-ttl"] == "9000ms")
    node.checkAtRest()
  }

  @Test("a number inside a JSON value is counted where it is", arguments: [1, 2])
  func inside(cores: Int) {
    let node = TestNode(cores: cores)
    for core in 0..<cores {
      let path = "/" + node.key(on: core)
      /// Counts, and says what came of it.
      func count(_ pointer: String, _ more: String = "") -> String {
        let answer = node.ask("POST", path + "?op=incr&at=\(pointer)\(more)")
        return answer.status < 300 ? answer.text : "\(answer.status)"
      }
      #expect([count("/tea/n"), count("/tea/n", "&by=4"), count("/milk/n", "&by=-1&min=0")] == ["1", "5", "409"])
      #expect(node.ask("GET", path).text == #"{"tea":{"n":5}}"#)
      #expect(node.ask("PUT", path, body: #"{ "a": [1.5, "2", 3 ], "b": 9223372036854775807 }"#).status == 200)
      #expect(
        [count("/a/0"), count("/a/1"), count("/a/2"), count("/b"), count("/a/x")] == ["409", "409", "4", "409", "409"])
      #expect(node.ask("GET", path).text == #"{ "a": [1.5, "2", 4 ], "b": 9223372036854775807 }"#)
      let answer = node.ask("POST", path + "?op=incr&at=/a/2")
      #expect(answer["content-type"] == "text/plain; charset=utf-8" && answer.etag == node.ask("GET", path).etag)
      #expect(node.ask("PUT", path, body: "no JSON").status == 200)
      #expect(count("/a") == "409")
      #expect(node.ask("POST", path + "?op=append&at=/a", body: "1").status == 400)
      #expect(node.ask("DELETE", path + "?op=incr&at=/a").status == 400)
    }
    node.checkAtRest()
  }

  @Test("the owner keeps a bound for those who ask another node, and says which results are repeated")
  func relayed() {
    let cluster = TestCluster(3, factor: 3)
    cluster.settle()
    cluster.advance(100)
    let path = "/" + cluster.key(of: 0) + "?op=incr&max=2&ttl=60s&renew=false"
    let clients = cluster.nodes.map { $0.connect() }
    /// Asks one node, with an idempotency key.
    func ask(_ node: Int, _ name: String) -> String {
      clients[node].send(request("POST", path, "Idempotency-Key: \(name)"))
      cluster.settle()
      cluster.advance(20)
      return clients[node].takeAnswers().map {
        "\($0.status) \($0.status < 300 ? $0.text : "") \($0["idempotency-replayed"] ?? "")"
      }.joined()
    }
    clients[1].send(request("POST", "/" + cluster.key(of: 0, 1) + "?op=incr&at=/a/n&by=3"))
    cluster.advance(20)
    #expect(clients[1].takeAnswers().map(\.text) == ["3"])
    #expect(
      [ask(1, "a"), ask(1, "a"), ask(0, "a"), ask(2, "b"), ask(1, "c"), ask(2, "c")]
        == ["201 1 ", "201 1 true", "201 1 true", "200 2 ", "409  ", "409  true"])
    cluster.checkAtRest()
  }
}
