import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("Values that are touched, and old values that are returned")
struct CoreTouchTests {
  private static let types = ["application/json", "text/x-cart; charset=utf-8", ""]

  private static func ask(
    _ node: TestNode, _ method: String, _ target: String, _ fields: [String], body: String? = nil
  ) -> Answer {
    node.ask(method, target, fields, Array((body ?? "").utf8), hasBody: body != nil)
  }

  @Test("a value that is touched lives longer and stays what it was, its ETag too", arguments: [1, 2])
  func touch(cores: Int) {
    let node = TestNode(cores: cores)
    for (core, type) in (0..<cores).flatMap({ core in CoreTouchTests.types.map { (core, $0) } }) {
      let path = "/" + node.key(on: core)
      let fields = type.isEmpty ? [] : ["Content-Type: \(type)"]
      _ = node.ask("DELETE", path)
      #expect(CoreTouchTests.ask(node, "PUT", path + "?ttl=60s", fields, body: "{}").status == 201)
      let first = node.ask("GET", path)
      for _ in 0..<3 {
        node.advance(40_000)
        let read = node.ask("GET", path + "?touch=60s")
        #expect(read.status == 200 && read.text == "{}" && read["kvd-ttl"] == "60000ms")
        #expect(read.etag == first.etag && read["content-type"] == first["content-type"])
        node.advance(30_000)
        let said = node.ask("POST", path + "?op=touch&ttl=50s")
        #expect(said.status == 200 && said.text.isEmpty && said.etag == first.etag && said["kvd-ttl"] == "50000ms")
        let again = node.ask("GET", path)
        #expect(again.text == "{}" && again.etag == first.etag && again["content-type"] == first["content-type"])
      }
      #expect(CoreTouchTests.ask(node, "GET", path, ["If-None-Match: \(first.etag)"]).status == 304)
      #expect(CoreTouchTests.ask(node, "PUT", path, ["If-Match: \(first.etag)"], body: "2").status == 200)
      #expect(node.ask("GET", path).etag != first.etag && node.ask("GET", path)["kvd-ttl"] == nil)
      #expect(node.ask("GET", path + "?touch=1s").status == 200)
      node.advance(1_001)
      #expect(node.ask("GET", path + "?touch=60s").status == 404)
      #expect(node.ask("POST", path + "?op=touch&ttl=60s").status == 404)
    }
    node.checkAtRest()
  }

  @Test("PUT and DELETE return the old value to who prefers it", arguments: [1, 2])
  func oldValues(cores: Int) {
    let node = TestNode(cores: cores)
    let preference = "Prefer: respond-async, return=representation; x=1"
    for (core, type) in (0..<cores).flatMap({ core in CoreTouchTests.types.map { (core, $0) } }) {
      let path = "/" + node.key(on: core)
      let fields = type.isEmpty ? [] : ["Content-Type: \(type)"]
      let made = CoreTouchTests.ask(node, "PUT", path + "?ttl=9s", fields + [preference], body: "one")
      #expect(made.status == 201 && made.text.isEmpty)
      let shown = node.ask("GET", path)
      #expect(node.ask("GET", path + "?touch=8s").text == "one")
      let replaced = CoreTouchTests.ask(node, "PUT", path, [preference], body: "two")
      #expect(replaced.status == 200 && replaced.text == "one" && replaced["kvd-ttl"] == nil)
      #expect(replaced["content-type"] == shown["content-type"])
      #expect(replaced.etag == node.ask("GET", path).etag && replaced.etag != shown.etag)
      #expect(
        CoreTouchTests.ask(node, "PUT", path, [preference, "If-Match: \(shown.etag)"], body: "three").status == 412)
      #expect(CoreTouchTests.ask(node, "POST", path + "?op=append", [preference], body: "!").text.isEmpty)
      let removed = CoreTouchTests.ask(node, "DELETE", path, [preference])
      #expect(removed.status == 200 && removed.text == "two!")
      #expect(CoreTouchTests.ask(node, "DELETE", path, [preference]).status == 404)
    }
    node.checkAtRest()
  }

  @Test("a retry gets the old value too, if that isn't too long to be kept")
  func retries() {
    let node = TestNode()
    let preference = ["Prefer: return=representation"]
    #expect(node.ask("PUT", "/k", body: "one").status == 201)
    for replayed in [nil, "true"] {
      let answer = CoreTouchTests.ask(node, "PUT", "/k", preference + ["Idempotency-Key: a"], body: "two")
      #expect(answer.text == "one" && answer["idempotency-replayed"] == replayed)
    }
    let long = String(repeating: "x", count: 5_000)
    #expect(node.ask("PUT", "/k", body: long).status == 200)
    #expect(CoreTouchTests.ask(node, "DELETE", "/k", preference + ["Idempotency-Key: b"]).status == 413)
    #expect(CoreTouchTests.ask(node, "DELETE", "/k", preference).text == long)
    #expect(
      node.ask("PUT", "/k", body: String(repeating: "x", count: node.cores[0].limits.editedValue + 1)).status == 201)
    #expect(CoreTouchTests.ask(node, "PUT", "/k", preference, body: "").status == 413)
    #expect(node.ask("GET", "/k?touch=1s").status == 413)
    #expect(node.ask("DELETE", "/k").status == 204)
    node.checkAtRest()
  }

  @Test("a retry of a read with a session key returns the current value and changes nothing", arguments: [1, 2])
  func sessionReads(cores: Int) {
    let node = TestNode(cores: cores)
    let (path, long) = ("/" + node.key(on: cores - 1), String(repeating: "x", count: 50_000))
    func read(_ sequence: Int) -> Answer {
      CoreTouchTests.ask(
        node, "GET", path + "?touch=60s", ["Idempotency-Key: kvd~session00001" + "0000000\(sequence)0000000\(sequence)"]
      )
    }
    let written = node.ask("PUT", path, body: long)
    #expect(read(1).text == long)
    #expect(node.cores[cores - 1].keyspace.results.footprint < long.utf8.count)
    node.advance(1_000)
    let retried = read(1)
    #expect(retried.text == long && retried.etag == written.etag && retried["kvd-ttl"] == "59000ms")
    #expect(retried["idempotency-replayed"] == "true")

    let replaced = node.ask("PUT", path, body: "new")
    for answer in [read(1), node.ask("GET", path)] {
      #expect(answer.text == "new" && answer.etag == replaced.etag && answer["kvd-ttl"] == nil)
    }
    #expect(node.ask("DELETE", path).status == 204)
    #expect(read(1).status == 404 && read(2).status == 404 && read(1).status == 422)
    node.checkAtRest()
  }

  @Test("what touch doesn't go with is refused")
  func refusals() {
    let node = TestNode()
    #expect(node.ask("PUT", "/k", body: "{}").status == 201)
    let wrong = [
      ("PUT", "?touch=9s"), ("GET", "?touch=0"), ("GET", "?touch"), ("POST", "?op=touch"), ("GET", "?op=touch&ttl=9s"),
      ("GET", "?touch=9s&at=/a"), ("POST", "?op=touch&ttl=9s&at=/a"), ("POST", "?op=touch&ttl=9s&renew=false"),
      ("DELETE", "?touch=9s"), ("GET", "?touch=9s&max=1"),
    ]
    for (method, query) in wrong { #expect(node.ask(method, "/k" + query).status == 400, "\(method) \(query)") }
    #expect(CoreTouchTests.ask(node, "GET", "/k?touch=9s", ["Sec-Fetch-Site: cross-site"]).status == 403)
    #expect(CoreTouchTests.ask(node, "GET", "/k?touch=9s", ["Origin: https://elsewhere.example"]).status == 403)
    #expect(node.ask("GET", "/k")["kvd-ttl"] == nil)
    node.checkAtRest()
  }

  @Test("all nodes know a touched value by its first revision, and give back old ones, also after a failover")
  func cluster() {
    let cluster = TestCluster(3, factor: 3)
    cluster.settle()
    cluster.advance(100)
    let path = "/" + cluster.key(of: 0)
    let clients = cluster.nodes.map { $0.connect() }
    /// Asks one node.
    func ask(_ node: Int, _ method: String, _ query: String = "", _ fields: String..., body: String = "") -> Answer {
      clients[node].send(request(method, path + query, fields, method == "PUT" ? Array(body.utf8) : nil))
      for _ in 0..<200 {
        cluster.settle()
        cluster.advance(20)
        if let answer = clients[node].takeAnswers().first { return answer }
      }
      Issue.record("no answer")
      return Answer(status: 0)
    }
    let made = ask(1, "PUT", "?ttl=60s", "Content-Type: text/x-cart", body: "one")
    #expect(made.status == 201)
    for node in [0, 1, 2] {
      cluster.advance(30_000)
      let read = ask(node, "GET", "?touch=60s")
      #expect(read.text == "one" && read.etag == made.etag && read["content-type"] == "text/x-cart", "\(node)")
      #expect(read["kvd-ttl"]?.hasPrefix("59") == true || read["kvd-ttl"] == "60000ms")
      for other in [0, 1, 2] { #expect(ask(other, "GET").etag == made.etag) }
    }
    let preference = "Prefer: return=representation"
    #expect(ask(2, "PUT", "", preference, "Idempotency-Key: a", body: "two").text == "one")
    cluster.kill(0)
    cluster.apply(.setState(NodeID(high: 1, low: 7), .down))
    cluster.publish()
    for _ in 0..<6 {
      cluster.govern()
      cluster.advance(100)
    }
    let retried = ask(1, "PUT", "", preference, "Idempotency-Key: a", body: "two")
    #expect(retried.text == "one" && retried["idempotency-replayed"] == "true")
    #expect(retried["content-type"] == "text/x-cart")
    let removed = ask(2, "DELETE", "", preference)
    #expect(removed.status == 200 && removed.text == "two")
  }

  @Test("clients of frames get a touched value as it was written")
  func frames() {
    let node = TestNode(cores: 2)
    let client = FrameClient(node)
    for key in [node.key(on: 0), node.key(on: 1)] {
      #expect(CoreTouchTests.ask(node, "PUT", "/" + key, ["Content-Type: text/plain"], body: "v").status == 201)
      client.send(.get, key)
      node.settle()
      var terms = OperationTerms()
      terms.timeToLive = 5_000
      client.send(FrameClient.Step(operation: .touch, answer: .reply, key: key, terms: terms))
      client.send(.get, key)
      node.settle()
      #expect(client.statuses() == [200, 200, 200])
      let records = client.records.suffix(3)
      #expect(records.count == 3)
      guard let first = records.first else { return }
      first.withUnsafeBytes { first in
        let written = RecordView(first.baseAddress!)
        for (place, bytes) in records.enumerated().dropFirst() {
          bytes.withUnsafeBytes { bytes in
            let record = RecordView(bytes.baseAddress!)
            #expect(record.revision(in: PartitionID(0)) == written.revision(in: PartitionID(0)))
            #expect(record.contentTypeCode == written.contentTypeCode && record.flags == 0 && record.hasExpiry)
            #expect(record.isIntact && record.value.elementsEqual(place == 1 ? "".utf8 : "v".utf8))
          }
        }
      }
    }
    node.checkAtRest()
  }
}
