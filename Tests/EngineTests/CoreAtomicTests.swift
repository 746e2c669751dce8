import Testing

@testable import Basics
@testable import EngineTestSupport
@testable import Wire

@Suite("Atomic batches")
struct CoreAtomicTests {
  /// The body of an atomic batch on the map `bank`.
  private func body(_ operations: String...) -> String {
    let all = operations.map { "{\"map\":\"bank\"," + $0 + "}" }.joined(separator: ",")
    return "{\"atomic\":true,\"operations\":[\(all)]}"
  }

  private func put(_ key: String, _ value: String, _ rest: String = "") -> String {
    "\"op\":\"put\",\"key\":\"\(key)\",\"value\":\"\(value)\"\(rest)"
  }
  private func get(_ key: String, _ rest: String = "") -> String { "\"op\":\"get\",\"key\":\"\(key)\"\(rest)" }
  private func delete(_ key: String, _ rest: String = "") -> String { "\"op\":\"delete\",\"key\":\"\(key)\"\(rest)" }
  private func add(_ by: Int, _ key: String, _ rest: String = "") -> String {
    "\"op\":\"incr\",\"key\":\"\(key)\",\"by\":\(by)\(rest)"
  }

  private func node(cores: Int = 1, memory: Int = 64 << 20, limits: Limits = TestNode.limits) -> TestNode {
    let node = TestNode(cores: cores, limits: limits, memory: memory)
    #expect(node.ask("PUT", "/v1/maps/bank", body: "{\"mode\":\"atomic\"}").text.contains("\"mode\":\"atomic\""))
    return node
  }

  /// What a key of the map has; nil for nothing.
  private func value(_ node: TestNode, _ key: String) -> String? {
    let answer = node.ask("GET", "/v1/maps/bank/" + key)
    return answer.status == 200 ? answer.text : nil
  }

  @Test("clients of frames list the map by its name")
  func listed() throws {
    let node = node()
    let etag = try #require(node.ask("PUT", "/v1/maps/bank/k7", body: "7")["etag"])
    let client = FrameClient(node)
    var terms = OperationTerms()
    terms.listing = FrameListing(
      partition: try #require(UInt16(etag.split(separator: "-")[0].dropFirst())), keys: 9, slots: 9)
    client.send(FrameClient.Step(operation: .list, answer: .reply, key: "/", terms: terms, map: "bank"))
    node.settle()
    guard case .reply(_, _, 200, let page)? = client.take().first else { return #expect(Bool(false)) }
    #expect(String(decoding: page.dropFirst(FrameListing.count), as: UTF8.self) == "\"k7\"")
  }

  @Test("all keys of the map are in one partition, whichever way they are asked for", arguments: [1, 3])
  func partition(cores: Int) {
    let node = node(cores: cores)
    for number in 0..<50 { #expect(node.ask("PUT", "/v1/maps/bank/k\(number)", body: "\(number)").status == 201) }
    let partitions = (0..<50).map { node.ask("GET", "/v1/maps/bank/k\($0)")["etag"]!.split(separator: "-")[0] }
    #expect(Set(partitions).count == 1)
    for core in 0..<cores {
      #expect(node.ask("GET", "/v1/maps/bank/k7", core: core).text == "7")
      #expect(node.ask("GET", "/v1/maps/bank", core: core).text.split(separator: ",").count >= 50)
    }
    let plain = "[{\"op\":\"get\",\"map\":\"bank\",\"key\":\"k9\"}]"
    #expect(node.ask("POST", "/v1/batch", body: plain).text.contains("\"9\""))
    #expect(node.ask("DELETE", "/v1/maps/bank/k7").status == 204 && value(node, "k7") == nil)
    node.checkAtRest()
  }

  @Test("the map's keys are listed in their order, page by page, however many there are", arguments: [1, 3])
  func listing(cores: Int) {
    var limits = TestNode.limits
    limits.listingSlots = 4_096
    let node = node(cores: cores, limits: limits)
    let client = node.connect()
    for n in 0..<9_000 { client.send(request("PUT", "/v1/maps/bank/k\(n)", body: "v")) }
    node.settle()
    var (keys, after): ([String], String?) = ([], "")
    while let place = after {
      let text = node.ask("GET", "/v1/maps/bank?limit=5000&after=\(place)").text
      keys += text.split(separator: "[")[1].split(separator: "]")[0].split(separator: ",").map {
        String($0.dropFirst().dropLast())
      }
      let next = text.split(separator: "\"next\":")[1].prefix { $0 != "," }
      after = next == "null" ? nil : String(next.dropFirst().dropLast())
    }
    #expect(keys == (0..<9_000).map { "k\($0)" }.sorted())
    #expect(node.ask("GET", "/v1/maps/bank?order=-key&limit=1").text.contains("k999"))
    node.checkAtRest()
  }

  @Test("a value that was touched still has the ETag that a condition names")
  func touched() {
    let node = node()
    let tag = node.ask("PUT", "/v1/maps/bank/a", body: "1").etag
    #expect(node.ask("GET", "/v1/maps/bank/a?touch=9s").etag == tag)
    let bare = tag.filter { $0 != "\"" }
    #expect(node.ask("POST", "/v1/batch", body: body(put("a", "2", ",\"if-match\":\"\(bare)\""))).status == 200)
  }

  @Test("each operation sees those before it, and all are answered", arguments: [1, 2])
  func results(cores: Int) {
    let node = node(cores: cores)
    #expect(node.ask("POST", "/v1/batch", body: body(get("a"), delete("a"))).text.contains("404"))
    for core in 0..<cores {
      let (a, b) = ("a\(core)", "b\(core)")
      let answer = node.ask(
        "POST", "/v1/batch",
        body: body(put(a, "5"), add(2, a), get(a), delete(b), put(b, "x"), get(b), delete(b), get(b)), core: core)
      #expect(answer.status == 200)
      let statuses = answer.text.split(separator: "{").dropFirst().map { $0.dropFirst(9).prefix(3) }
      #expect(statuses == ["201", "200", "200", "404", "201", "200", "204", "404"], "\(answer.text)")
      #expect(answer.text.contains("\"value\":\"7\"") && answer.text.contains("\"value\":\"x\""))
      #expect(value(node, a) == "7" && value(node, b) == nil)
      // The etag that is answered is the key's.
      let tag = node.ask("GET", "/v1/maps/bank/" + a)["etag"]!
      #expect(answer.text.contains("\"etag\":\(tag)"))
      let next = node.ask("POST", "/v1/batch", body: body(put(a, "8", ",\"if-match\":\(tag)"), get(a)), core: core)
      #expect(next.status == 200 && value(node, a) == "8")
    }
    // What was read before a change has the ETag of that; what was changed again has none.
    let before = node.ask("GET", "/v1/maps/bank/a0")["etag"]!
    let text = node.ask("POST", "/v1/batch", body: body(get("a0"), add(1, "a0"), add(1, "a0"))).text
    let parts = text.split(separator: "{").dropFirst()
    #expect(parts.count == 3 && parts[1].contains(before) && !parts[2].contains("etag"), "\(text)")
    #expect(parts.last?.contains(node.ask("GET", "/v1/maps/bank/a0")["etag"]!) == true)
    node.checkAtRest()
  }

  @Test("if one operation fails nothing is changed, and the answer says which and why")
  func failures() {
    let node = node()
    #expect(node.ask("POST", "/v1/batch", body: body(put("a", "1"), put("t", "text"))).status == 200)
    let tag = node.ask("GET", "/v1/maps/bank/a")["etag"]!
    let wrong: [(Int, String)] = [
      (412, put("b", "2", ",\"if-match\":\"*\"")), (412, put("a", "2", ",\"if-none-match\":\"*\"")),
      (412, get("a", ",\"if-match\":\"1-1-1\"")), (412, delete("a", ",\"if-match\":\"\\\"1-1-1\\\"\"")),
      (409, add(1, "t")), (409, add(-2, "a", ",\"min\":0")), (409, add(Int.max, "a")),
      (412, put("n", "3", ",\"if-match\":\(tag)")), (400, put("a", "2", ",\"if-match\":\"x\"")),
    ]
    for (status, operation) in wrong {
      let answer = node.ask("POST", "/v1/batch", body: body(put("n", "1"), delete("a"), put("a", "1"), operation))
      #expect(answer.status == status, "\(operation)")
      #expect(answer.text.contains("Nothing was changed. operations[3]: "), "\(answer.text)")
      #expect(value(node, "n") == nil && node.ask("GET", "/v1/maps/bank/a")["etag"] == tag)
    }
    node.checkAtRest()
  }

  @Test("a batch that can't be atomic is refused with advice")
  func refusals() {
    let node = node()
    let other = body(put("a", "1")).replacing("bank", with: "other")
    for text in [other, body(put("a", "1")).replacing("\"map\":\"bank\",", with: "")] {
      let answer = node.ask("POST", "/v1/batch", body: text)
      #expect(answer.status == 409 && answer.text.contains("{\\\"mode\\\":\\\"atomic\\\"}"), "\(answer.text)")
    }
    let array = "[{\"map\":\"bank\"," + put("a", "1") + "}]"
    #expect(node.ask("POST", "/v1/batch?atomic=true", body: array).status == 200)
    #expect(node.ask("POST", "/v1/batch?atomic=1", body: array).status == 400)
    #expect(node.ask("POST", "/v1/batch", body: "{\"operations\":\(array)}").status == 200)
    #expect(node.ask("POST", "/v1/batch", body: "{\"atomic\":true}").status == 400)
    #expect(node.ask("POST", "/v1/batch", body: "{\"atomic\":1,\"operations\":[]}").status == 400)
    #expect(node.ask("POST", "/v1/batch", body: body(put("a", "1", ",\"w\":1"))).status == 400)
    let large = String(repeating: "x", count: 20_000)
    let answer = node.ask("POST", "/v1/batch", body: body(put("a", large), put("b", large)))
    #expect(answer.status == 413 && answer.text.contains("32 KiB"))
    #expect(value(node, "a") == "1" && value(node, "b") == nil)
    #expect(node.ask("PUT", "/v1/maps/default", body: "{\"mode\":\"atomic\"}").status == 400)
    node.checkAtRest()
  }

  @Test("conditions hold for single operations of a plain batch, too")
  func conditions() {
    let node = TestNode()
    let first = "{\"op\":\"put\",\"key\":\"a\",\"value\":1,\"if-none-match\":\"*\"}"
    let answer = node.ask("POST", "/v1/batch", body: "[\(first),\(first),{\"op\":\"get\",\"key\":\"a\"}]").text
    #expect(answer.contains("{\"status\":201") && answer.contains("{\"status\":412"))
    #expect(answer.contains("\"value\":\"1\""))
    node.checkAtRest()
  }

  @Test("sent again with its Idempotency-Key it is answered as the first time", arguments: [1, 2])
  func repeated(cores: Int) {
    let node = node(cores: cores)
    let all = body(add(1, "a"), add(2, "b"), put("c", "x"))
    let first = node.ask("POST", "/v1/batch", "Idempotency-Key: one", body: all)
    #expect(first.status == 200)
    #expect(node.ask("POST", "/v1/batch", "Idempotency-Key: one", body: all, core: cores - 1).text == first.text)
    #expect(value(node, "a") == "1" && value(node, "b") == "2")
    #expect(node.ask("POST", "/v1/batch", "Idempotency-Key: one", body: body(add(1, "a"))).status == 422)
    let refused = body(add(1, "a"), add(1, "c"))
    let texts = (0..<2).map { _ in node.ask("POST", "/v1/batch", "Idempotency-Key: two", body: refused).text }
    #expect(texts[0] == texts[1] && texts[0].contains("operations[1]"))
    let many = "[" + (0..<200).map { "{\"map\":\"bank\"," + put("k\($0)", "") + "}" }.joined(separator: ",") + "]"
    #expect(node.ask("POST", "/v1/batch?atomic=true", "Idempotency-Key: three", body: many).status == 413)
    #expect(node.ask("POST", "/v1/batch?atomic=true", body: many).status == 200)
    node.checkAtRest()
  }

  @Test("sent again, a batch that took a lock isn't answered as the first time if that may have another holder")
  func lapsed() {
    let node = node()
    func take(_ key: String, _ rest: String...) -> Answer {
      let lock = put("lock", key, ",\"ttl\":\"5s\",\"if-none-match\":\"*\"")
      let all = [add(1, "n"), lock] + rest
      let text = all.map { "{\"map\":\"bank\"," + $0 + "}" }.joined(separator: ",")
      return node.ask("POST", "/v1/batch?atomic=true", "Idempotency-Key: \(key)", body: "[\(text)]")
    }
    let first = take("one", put("z", "1"))
    #expect(first.status == 200)
    #expect(node.ask("PUT", "/v1/maps/bank/other", body: "1").status == 201)
    #expect(take("one", put("z", "1")).text == first.text, "the lock is still held")
    node.advance(6000)
    #expect(take("one", put("z", "1")).status == 412, "its time is over")
    #expect(take("two").status == 200)
    #expect(take("one", put("z", "1")).status == 412, "somebody else has it")
    #expect(node.ask("DELETE", "/v1/maps/bank/lock").status == 204)
    #expect(take("two").status == 412, "it was given back")
    #expect(take("three", delete("lock")).status == 200)
    #expect(take("three", delete("lock")).status == 200, "it claims nothing")
    #expect(value(node, "n") == "3")
    node.checkAtRest()
  }

  @Test("times to live are those of the request, the map and the value", arguments: [false, true])
  func expiry(isSet: Bool) {
    let node = node()
    if isSet { #expect(node.ask("PUT", "/v1/maps/bank", body: "{\"mode\":\"atomic\",\"ttl\":\"50s\"}").status == 200) }
    let all = body(put("a", "1", ",\"ttl\":\"2s\""), put("b", "1"), add(1, "a"), add(1, "n", ",\"ttl\":5"))
    #expect(node.ask("POST", "/v1/batch", body: all).status == 200)
    func left(_ key: String) -> String? { node.ask("HEAD", "/v1/maps/bank/" + key)["kvd-ttl"] }
    #expect(left("a") == "2000ms" || left("a") == "2s", "\(left("a") ?? "")")
    #expect((left("b") != nil) == isSet && left("n") != nil)
    node.advance(3000)
    #expect(value(node, "a") == nil && value(node, "b") == "1")
    // A key that has expired has none.
    #expect(node.ask("POST", "/v1/batch", body: body(put("a", "2", ",\"if-none-match\":\"*\""))).status == 200)
    node.checkAtRest()
  }

  @Test("where memory is full nothing of a batch is written, and one that removes gets through")
  func full() {
    let node = node(memory: 4 << 20)
    let value = String(repeating: "v", count: 3000)
    var count = 0
    while count < 5000 {
      let answer = node.ask("POST", "/v1/batch", body: body(put("a\(count)", value), put("b\(count)", value)))
      if answer.status == 507 { break }
      #expect(answer.status == 200)
      count += 1
    }
    #expect(count > 100 && count < 5000)
    #expect(self.value(node, "a\(count)") == nil && self.value(node, "b\(count)") == nil)
    for number in 0..<count {
      #expect(node.ask("POST", "/v1/batch", body: body(delete("a\(number)"), delete("b\(number)"))).status == 200)
    }
    #expect(node.ask("POST", "/v1/batch", body: body(put("a", value), put("b", value))).status == 200)
    node.checkAtRest()
  }

  @Test("clients of frames send the operations as in a REQUEST, and read the same results")
  func frames() {
    let node = node()
    func operations(_ kinds: [FrameOperation], map: String = "") -> [UInt8] {
      kinds.flatMap { kind in
        Array((map + "k").utf8).withUnsafeBytes { names in
          let map = UnsafeRawBufferPointer(rebasing: names.dropLast())
          let key = UnsafeRawBufferPointer(rebasing: names.suffix(1))
          let value = kind == .put ? key : UnsafeRawBufferPointer(start: nil, count: 0)
          let room = RequestWriter.room(kind, map: map, key: key, value: value.count, terms: OperationTerms())
          return FrameClient.bytes(room) {
            RequestWriter.write(kind, .reply, map: map, key: key, value: value, terms: OperationTerms(), to: $0)
            return room
          }
        }
      }
    }
    let client = FrameClient(node)
    func send(_ map: String, _ value: [UInt8]) {
      client.send(FrameClient.Step(operation: .batch, answer: .reply, key: "any", value: value, map: map))
    }
    send("bank", operations([.put, .get]))
    send("other", operations([.put]))
    send("bank", operations([.put, .append]))
    send("bank", operations([.put]) + [1, 2, 3])
    send("bank", [])
    send("bank", operations([.put], map: "bank"))
    send("\u{4}bank", operations([.put]))
    node.settle()
    let received = client.take()
    let statuses = received.map { if case .reply(_, _, let status, _) = $0 { status } else { 0 } }
    #expect(statuses == [200, 409, 400, 400, 400, 400, 400])
    if case .reply(_, _, _, let body)? = received.first {
      #expect(String(decoding: body, as: UTF8.self).contains("[{\"status\":201,\"etag\":"))
    }
    #expect(value(node, "k") == "k")
    // It is listed where all keys of the map are, not by what its own name comes to.
    let tag = node.ask("GET", "/v1/maps/bank/k").etag
    var terms = OperationTerms()
    terms.listing = FrameListing(partition: UInt16(tag.dropFirst().prefix { $0 != "-" })!, keys: 9, slots: 4096)
    client.send(FrameClient.Step(operation: .list, answer: .reply, key: "/", terms: terms, map: "bank"))
    node.settle()
    if case .reply(_, _, 200, let page)? = client.take().first {
      #expect(page.dropFirst(16).contains(UInt8(ascii: "k")))
    } else {
      Issue.record("no page")
    }
    node.checkAtRest()
  }
}
