import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport

/// Requests that hardly anybody makes. What the entry accepts must pass the owner's check of frames, which takes
/// anything else for a broken node and closes the link: so each is asked of the key's owner and of another node.
@Suite("Odd requests on keys of other nodes")
struct CoreOddRequestTests {
  /// Sends the same to both nodes, each with a key of node 1 of its own, and compares what they answer.
  private func compare(
    _ cluster: TestCluster, isHead: Bool = false, _ what: String, _ request: (_ key: String) -> [UInt8]
  ) -> Answer? {
    let answers = (0..<2).map { entry in
      let client = cluster.nodes[entry].connect()
      client.send(request(cluster.key(of: 1, prefix: "\(entry)x")))
      cluster.settle()
      defer { client.reset() }
      return client.takeAnswers(isHead: isHead).first
    }
    #expect(answers[0] != nil && answers[0]?.status == answers[1]?.status, "\(what)")
    // Revisions differ, since the keys do.
    for field in ["content-type", "content-length", "kvd-ttl"] {
      #expect(answers[0]?[field] == answers[1]?[field], "\(what)")
    }
    return answers[0]
  }

  private func expectLinks(_ cluster: TestCluster) {
    #expect(cluster.nodes.allSatisfy { $0.cores[0].shard.metrics.value(.linksLost) == 0 })
    cluster.checkAtRest()
  }

  @Test(
    "another node answers as the owner does, and no link breaks",
    arguments: ["GET", "HEAD", "PUT", "DELETE", "PATCH"])
  func everywhere(method: String) {
    let cluster = TestCluster(2)
    cluster.settle()
    let queries = [
      "", "?ttl=5s", "?at=/a", "?at=/a&ttl=5s", "?at=", "?op=incr", "?op=incr&ttl=5s", "?op=append&ttl=5s", "?w=1",
      "?w=1024", "?timeout=1s", "?read=committed&redirect=true",
    ]
    let fields = [
      [], ["Content-Type: text/plain;\tcharset=utf-8"], ["Content-Type: text/é"], ["Content-Type: "],
      ["Content-Type: application/merge-patch+json"], ["If-Match: *"], ["If-None-Match: \"é\""],
      ["Idempotency-Key: é"],
    ]
    let bodies: [[UInt8]?] = [nil, [], Array("{\"a\":{\"b\":1}}".utf8), bytes(40_000, 3)]
    for query in queries {
      for field in fields {
        for body in bodies {
          let what = "\(method) \(query) \(field) \(body?.count ?? -1)"
          _ = compare(cluster, isHead: method == "HEAD", what) { request(method, "/\($0)\(query)", field, body) }
        }
      }
    }
    expectLinks(cluster)
  }

  @Test("a body of a read or a removal means nothing; a time to live there, or a strange Content-Type, is refused")
  func meaning() {
    let cluster = TestCluster(2)
    cluster.settle()
    func status(_ method: String, _ query: String = "", _ fields: [String] = [], _ body: [UInt8]? = nil) -> Int? {
      compare(cluster, "\(method) \(query)") { request(method, "/\($0)\(query)", fields, body) }?.status
    }
    #expect(status("PUT", "", ["Content-Type: text/plain;\tcharset=utf-8"], [1]) == 400)
    #expect(status("PUT", "", ["Content-Type: text/é"], [1]) == 400)
    #expect(status("PUT", "", [], Array("{\"a\":1,\"b\":2}".utf8)) == 201)
    #expect(status("GET", "", [], [1, 2, 3]) == 200)
    #expect(status("DELETE", "?at=/a&ttl=5s") == 400)
    #expect(status("DELETE", "?at=/a", [], [1, 2, 3]) == 200)
    #expect(status("DELETE", "", [], bytes(40_000)) == 204)
    expectLinks(cluster)
  }

  @Test("an operation of a batch that stores nothing has no time to live, either")
  func batch() {
    let cluster = TestCluster(2)
    cluster.settle()
    for read in ["", ",\"read\":\"committed\",\"w\":\"all\""] {
      let answer = compare(cluster, "batch") { key in
        let operations = ["put\",\"value\":1", "incr\"", "get\"", "delete\""].flatMap { name in
          ["", ",\"ttl\":\"5s\"", ",\"ttl\":0"].map { "{\"key\":\"\(key)\",\"op\":\"\(name)\($0)\(read)}" }
        }
        return request("POST", "/v1/batch", body: "[" + operations.joined(separator: ",") + "]")
      }
      let statuses = (answer?.text ?? "").ranges(of: "{\"status\":").map { answer!.text[$0.upperBound...].prefix(3) }
      #expect(statuses == ["201", "200", "200", "200", "200", "200", "200", "400", "200", "204", "400", "404"])
    }
    expectLinks(cluster)
  }

  @Test("what is longer than a frame can say is refused everywhere", arguments: [60_000, 65_535, 65_536, 100_000])
  func long(count: Int) {
    var limits = TestNode.limits
    limits.head = 1 << 20
    let cluster = TestCluster(2, limits: limits)
    cluster.settle()
    let isTaken = count <= 65_535
    let tags = "\"" + String(repeating: "a", count: count - 2) + "\""
    let pointer = "/" + String(repeating: "a", count: count - 1)
    let matching = compare(cluster, "If-Match") { request("GET", "/" + $0, "If-Match: " + tags) }
    #expect(matching?.status == (isTaken ? 412 : 431))
    let other = compare(cluster, "If-None-Match") { request("GET", "/" + $0, "If-None-Match: " + tags) }
    #expect(other?.status == (isTaken ? 404 : 431))
    let part = compare(cluster, "at") { request("GET", "/\($0)?at=" + pointer) }
    #expect(part?.status == (isTaken ? 404 : 414))
    #expect(send(cluster, 0, "GET", "/v1/maps/default?prefix=" + pointer).map(\.status) == [400])
    expectLinks(cluster)
  }

  @Test("a prefix may be as long as a key that is longer")
  func prefix() {
    let cluster = TestCluster(2)
    cluster.settle()
    let longest = String(repeating: "k", count: cluster.nodes[0].limits.key)
    #expect(send(cluster, 0, "PUT", "/" + longest, "v").map(\.status) == [201])
    for node in 0..<2 {
      let listing = send(cluster, node, "GET", "/v1/maps/default?prefix=" + longest.dropLast()).first
      #expect(listing?.text.contains(longest) == true)
      #expect(send(cluster, node, "GET", "/v1/maps/default?prefix=" + longest).first?.status == 400)
    }
    expectLinks(cluster)
  }
}
