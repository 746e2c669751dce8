import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Topology

/// Maps whose writes workers check.
@Suite("Writes that workers check")
struct CoreCheckTests {
  /// A node with the checked map `users`, and a worker that waits for writes of it.
  private func start(cores: Int = 1) -> (TestNode, TestWorker) {
    let node = TestNode(cores: cores)
    #expect(node.ask("PUT", "/v1/maps/users", body: #"{"mode":"checked"}"#).status == 200)
    let worker = TestWorker(node, "users", "write")
    worker.ask()
    node.settle()
    return (node, worker)
  }

  private func send(_ node: TestNode, _ method: String, _ target: String, _ body: String = "", _ fields: String...)
    -> TestClient
  {
    let client = node.connect()
    client.send(request(method, target, fields, Array(body.utf8)))
    node.settle()
    return client
  }

  /// The worker gives its answer to the write that it gets, and asks for the next one.
  private func check(_ node: TestNode, _ worker: TestWorker, _ answer: String = "{}", expecting status: Int = 204) {
    worker.read()
    worker.finish(answer)
    worker.ask()
    node.settle()
    #expect(worker.read() == [status])
  }

  private func end(_ node: TestNode) {
    for client in node.clients { client.reset() }
    node.advance(80_000)
    node.checkAtRest()
    #expect(node.cores[0].operations.jobs.count == 0)
  }

  @Test("a write is done when a worker agrees, as it came", arguments: [1, 3])
  func agrees(cores: Int) {
    let (node, worker) = start(cores: cores)
    let put = send(node, "PUT", "/v1/maps/users/42?ttl=1m", "new", "Content-Type: text/plain")
    worker.read()
    #expect(worker.job?.member("type") == "write" && worker.job?.member("key") == "42")
    #expect(worker.job?.member("body") == "new" && worker.job?.text.contains(#""value":null"#) == true)
    #expect(put.takeAnswers().isEmpty && node.ask("GET", "/v1/maps/users/42").status == 404)
    check(node, worker)
    let answer = put.takeAnswers().first
    let value = node.ask("GET", "/v1/maps/users/42")
    #expect(answer?.status == 201 && answer?["etag"] == value["etag"])
    #expect(value.text == "new" && value["kvd-ttl"] != nil && value["content-type"]?.hasPrefix("text/plain") == true)

    let removal = send(node, "DELETE", "/v1/maps/users/42")
    worker.read()
    #expect(worker.job?.member("value") == "new" && worker.job?.text.contains(#""removes":true"#) == true)
    check(node, worker)
    #expect(removal.takeAnswers().map(\.status) == [204] && node.ask("GET", "/v1/maps/users/42").status == 404)
    end(node)
  }

  @Test("what a worker refuses changes nothing, and the client hears why")
  func refuses() {
    let (node, worker) = start()
    let put = send(node, "PUT", "/v1/maps/users/42", "-1", "Idempotency-Key: a")
    check(node, worker, #"{"status":403,"reply":"no debts"}"#)
    let answer = put.takeAnswers().first
    #expect(answer?.status == 403 && answer?.text.contains("no debts") == true)
    #expect(node.ask("GET", "/v1/maps/users/42").status == 404)
    // A retry gets the same answer without a worker.
    let again = send(node, "PUT", "/v1/maps/users/42", "-1", "Idempotency-Key: a").takeAnswers().first
    #expect(again?.status == 403 && again?["idempotency-replayed"] == "true")
    let change = send(node, "PUT", "/v1/maps/users/42", "1")
    check(node, worker, #"{"value":"2"}"#, expecting: 400)
    #expect(change.takeAnswers().isEmpty)
    end(node)
  }

  @Test("conditions, batches and repetitions are as without a worker")
  func terms() {
    let (node, worker) = start(cores: 2)
    let first = send(node, "PUT", "/v1/maps/users/a", "1", "Idempotency-Key: a", "If-None-Match: *")
    check(node, worker)
    let created = first.takeAnswers().first
    #expect(created?.status == 201)
    let again = send(node, "PUT", "/v1/maps/users/a", "1", "Idempotency-Key: a", "If-None-Match: *").takeAnswers().first
    #expect(again?.status == 201 && again?["etag"] == created?["etag"])
    let late = send(node, "PUT", "/v1/maps/users/a", "2", "If-None-Match: *")
    check(node, worker)
    #expect(late.takeAnswers().map(\.status) == [412])
    let batch = send(
      node, "POST", "/v1/batch",
      #"{"operations":[{"op":"put","map":"users","key":"b","value":"x"},{"op":"put","key":"c","value":"y"}]}"#)
    #expect(node.ask("GET", "/c").text == "y" && batch.takeAnswers().isEmpty)
    check(node, worker)
    #expect(batch.takeAnswers().map(\.status) == [200] && node.ask("GET", "/v1/maps/users/b").text == "x")
    end(node)
  }

  @Test("a value that a worker hasn't seen isn't replaced: the write is checked again")
  func changedMeanwhile() {
    let (node, worker) = start()
    let put = send(node, "PUT", "/v1/maps/users/a", "2")
    worker.read()
    // Somebody switches the checks off for a moment.
    _ = node.ask("PUT", "/v1/maps/users", body: #"{"mode":"replicated"}"#)
    #expect(node.ask("PUT", "/v1/maps/users/a", body: "1").status == 201)
    _ = node.ask("PUT", "/v1/maps/users", body: #"{"mode":"checked"}"#)
    check(node, worker, expecting: 409)
    #expect(worker.job?.member("value") == "1" && put.takeAnswers().isEmpty)
    check(node, worker)
    #expect(put.takeAnswers().map(\.status) == [200] && node.ask("GET", "/v1/maps/users/a").text == "2")
    end(node)
  }

  @Test("what can't be checked is refused, and the reason says what to do")
  func refusals() {
    let node = TestNode(cores: 1)
    #expect(node.ask("PUT", "/v1/maps/default", body: #"{"mode":"checked"}"#).status == 400)
    _ = node.ask("PUT", "/v1/maps/users", body: #"{"mode":"checked"}"#)
    let nobody = node.ask("PUT", "/v1/maps/users/a", body: "1")
    #expect(nobody.status == 503 && nobody.text.contains("set the mode to replicated"))
    #expect(node.ask("POST", "/v1/maps/users/a?op=incr").status == 409)
    #expect(node.ask("PUT", "/v1/maps/users/a?at=/b", body: "1").status == 409)
    #expect(node.ask("POST", "/v1/maps/users/a?send=write").status == 400)
    #expect(
      node.ask("GET", "/v1/maps/users/a").status == 404 && node.ask("PUT", "/v1/maps/other/a", body: "1").status == 201)
    end(node)
  }

  @Test("whichever node a write comes to, it is checked, and its value may be long", arguments: [1, 2])
  func cluster(cores: Int) {
    let cluster = TestCluster(3, cores: cores, factor: 3)
    var settings = MapSettings()
    settings.mode = .checked
    cluster.apply(.setMap(MapEntry(name: Array("users".utf8), settings: settings)))
    cluster.publish()
    cluster.govern()
    cluster.advance(200)
    let worker = TestWorker(cluster.nodes[0], "users", "write")
    for (number, count) in [5, 90_000, 90_000, 5, 0, 90_000].enumerated() {
      worker.ask()
      cluster.advance(100)
      let body = String(repeating: "x", count: count)
      let client = cluster.nodes[number % 3].connect()
      client.send(request("PUT", "/v1/maps/users/k\(number / 2)", body: body))
      cluster.advance(20)
      worker.read()
      #expect(worker.job?.member("body") == body && client.takeAnswers().isEmpty)
      worker.finish("{}")
      cluster.advance(20)
      #expect(worker.read() == [204] && client.takeAnswers().map(\.status) == [number % 2 == 0 ? 201 : 200])
      client.send(request("GET", "/v1/maps/users/k\(number / 2)"))
      cluster.settle()
      #expect(client.takeAnswers().first?.text == body)
    }
    for node in cluster.nodes {
      for client in node.clients where !client.isPeer && !client.isOutbound { client.reset() }
    }
    cluster.advance(80_000)
    cluster.checkAtRest()
  }
}
