import Testing

@testable import EngineTestSupport
@testable import ServerWire
@testable import Wire

@Suite("Snapshots")
struct CoreSnapshotTests {
  /// What a client of HTTP/1.0 gets, to which the body ends with the connection.
  private func snapshot(_ node: TestNode, core: Int = 0) -> [UInt8] {
    let client = node.connect(core)
    client.send("GET /v1/snapshot HTTP/1.0\r\nHost: kvd\r\n\r\n")
    for _ in 0..<400 where !client.isWriteShut { node.advance(1) }
    #expect(client.isWriteShut, "the snapshot has no end")
    guard let end = client.received.firstRange(of: Array("\r\n\r\n".utf8))?.upperBound else { return [] }
    return Array(client.received[end...])
  }

  private func restore(_ bytes: [UInt8], to node: TestNode, _ query: String = "", core: Int = 0) -> String {
    let answer = node.ask("POST", "/v1/snapshot\(query)", [], bytes, core: core)
    return answer.status == 200 ? answer.text.filter { $0 != "\n" } : "\(answer.status) \(answer.text)"
  }

  private func put(_ node: TestNode, _ target: String, _ value: String, _ fields: String...) {
    #expect(node.ask("PUT", target, fields, Array(value.utf8)).status < 300)
  }

  /// Values and messages as they are shown, without what a restore may change.
  private func contents(_ node: TestNode, _ targets: [String]) -> [String] {
    targets.map { target in
      let answer = node.ask("GET", target)
      return "\(target) \(answer.status) \(answer["content-type"] ?? "") \(answer["kvd-ttl"] ?? "") \(answer.text)"
    }
  }

  @Test("all that a node has is in another one afterwards", arguments: 1...3, 1...3)
  func everything(cores: Int, otherCores: Int) {
    let node = TestNode(cores: cores)
    var targets = [
      "/v1/maps/m/a", "/v1/maps/o/long", "/touched", "/v1/logs/orders", "/v1/logs/few", "/v1/maps/m?limit=1",
    ]
    #expect(node.ask("PUT", "/v1/maps/m", body: "{\"mode\":\"atomic\",\"ttl\":\"1h\"}").status == 200)
    put(node, "/v1/maps/m/a", "{}", "Content-Type: application/json")
    put(node, "/v1/maps/o/long", String(repeating: "long ", count: 40_000), "Content-Type: text/x-own; a=b")
    put(node, "/touched", "v")
    #expect(node.ask("POST", "/touched?op=touch&ttl=10m", body: "").status == 200)
    for number in 0..<200 {
      put(node, "/k\(number)", "value \(number)")
      targets.append("/k\(number)")
    }
    #expect(node.ask("PUT", "/v1/logs/few", body: "{\"keep\":{\"messages\":2}}").status == 200)
    for number in 1...9 {
      for log in ["orders", "few"] { #expect(node.ask("POST", "/v1/logs/\(log)", body: "m\(number)").status == 201) }
    }
    put(node, "/soon?ttl=5s", "gone")
    let bytes = snapshot(node, core: cores - 1)
    let other = TestNode(cores: otherCores)
    other.advance(Int((node.wall - other.wall)))
    // Settings come first, then what is in their maps.
    #expect(restore(bytes, to: other, core: otherCores - 1) == "{\"written\":215,\"kept\":0,\"expired\":0}")
    #expect(contents(other, targets) == contents(node, targets))
    #expect(other.ask("POST", "/v1/logs/few", body: "next").text.hasPrefix("{\"position\":10,"))
    other.advance(6_000)
    #expect(other.ask("GET", "/soon").status == 404)
    #expect(restore(bytes, to: other).hasPrefix("{\"written\":"))
    node.checkAtRest()
    other.checkAtRest()
  }

  @Test("what exists stays, unless it is to be replaced")
  func existing() {
    let node = TestNode()
    put(node, "/a", "old")
    put(node, "/b", "old")
    for number in 1...3 { #expect(node.ask("POST", "/v1/logs/l", body: "old \(number)").status == 201) }
    let bytes = snapshot(node)
    let other = TestNode(cores: 2)
    put(other, "/a", "new")
    for number in 1...5 { #expect(other.ask("POST", "/v1/logs/l", body: "new \(number)").status == 201) }
    #expect(restore(bytes, to: other) == "{\"written\":1,\"kept\":4,\"expired\":0}")
    #expect(other.ask("GET", "/a").text == "new" && other.ask("GET", "/b").text == "old")
    #expect(other.ask("GET", "/v1/logs/l").text.contains("\"last\":5,"))
    #expect(restore(bytes, to: other, "?replace=true") == "{\"written\":5,\"kept\":0,\"expired\":0}")
    #expect(other.ask("GET", "/a").text == "old")
    #expect(contents(other, ["/v1/logs/l"]) == contents(node, ["/v1/logs/l"]))
    #expect(other.ask("POST", "/v1/logs/l", body: "next").text.hasPrefix("{\"position\":4,"))
    other.advance(3_000)
    #expect(other.ask("GET", "/v1/logs/l/1").text == "old 1")
    other.checkAtRest()
  }

  @Test("a log whose first messages are gone replaces a shorter one")
  func trimmed() {
    let node = TestNode()
    #expect(node.ask("PUT", "/v1/logs/l", body: "{\"keep\":{\"messages\":2}}").status == 200)
    for number in 1...50 { #expect(node.ask("POST", "/v1/logs/l", body: "\(number)").status == 201) }
    let bytes = snapshot(node)
    let other = TestNode()
    #expect(other.ask("POST", "/v1/logs/l", body: "other").status == 201)
    // What it has goes first.
    var answer = restore(bytes, to: other, "?replace=true")
    for _ in 0..<5 where answer.hasPrefix("503") {
      other.advance(1_000)
      answer = restore(bytes, to: other, "?replace=true")
    }
    #expect(answer.hasPrefix("{\"written\":"))
    #expect(contents(other, ["/v1/logs/l"]) == contents(node, ["/v1/logs/l"]))
    other.checkAtRest()
  }

  @Test("what isn't a whole snapshot, or names what can't be, writes nothing")
  func refused() {
    let node = TestNode()
    put(node, "/a", "1")
    let bytes = snapshot(node)
    let other = TestNode()
    for wrong in [[], Array(bytes.dropLast()), bytes + [0], Array("{}".utf8)] {
      #expect(restore(wrong, to: other).hasPrefix("400 "))
    }
    for (map, key) in [("\u{02}", [UInt8(65)]), ("a/b", [65]), ("", [0xFF])] {
      #expect(restore(forged(map, key), to: other).hasPrefix("400 "), "\(map)")
    }
    #expect(restore(forged("", Array(repeating: 65, count: 20_000)), to: other).hasPrefix("414 "))
    #expect(restore(bytes, to: other, "?replace=1").hasPrefix("400 "))
    #expect(restore(bytes, to: other, "?force=true").hasPrefix("400 "))
    #expect(other.ask("GET", "/v1/maps/default").text.hasPrefix("{\"keys\":[]"))
  }

  @Test("a value that lives for longer than clocks go doesn't stop them")
  func longLived() {
    let node = TestNode()
    for expiry in [.max, .max - 1, 1 << 63] as [UInt64] {
      #expect(restore(forged("", [65], expiry: expiry), to: node, "?replace=true").hasPrefix("{\"written\":1,"))
      node.advance(10_000)
      #expect(node.ask("GET", "/A").text == "v")
    }
    #expect(restore(forged("", [66], expiry: 1), to: node) == "{\"written\":0,\"kept\":0,\"expired\":1}")
  }

  /// A right snapshot of a record that no node would write.
  private func forged(_ map: String, _ key: [UInt8], expiry: UInt64 = 0) -> [UInt8] {
    var bytes: [UInt8] = []
    var writer = SnapshotWriter(time: 1, to: &bytes)
    let head = RecordHead(kind: .put, epoch: Epoch(1), offset: Offset(1), time: 1, expiry: expiry)
    let value = Array("v".utf8)
    bytes += Array(map.utf8).withUnsafeBytes { map in
      key.withUnsafeBytes { key in value.withUnsafeBytes { writer.begin(record: head, map: map, key: key, value: $0) } }
    }
    bytes += value
    while bytes.count % 8 != 0 { bytes.append(0) }
    writer.end(to: &bytes)
    return bytes
  }
}
