import Testing

@testable import Engine
@testable import EngineTestSupport

@Suite("Header fields that change what a request means")
struct CoreHeaderTests {
  @Test("a write that can't be done as it says isn't done, however it comes", arguments: [1, 2])
  func refused(cores: Int) {
    let node = TestNode(cores: cores)
    let fields = [
      ("Content-Range: bytes 5-9/10", 400), ("Content-Encoding: gzip", 415), ("If-Schedule-Tag-Match: \"1\"", 400),
      ("If-Unmodified-Since: Sat, 21 Nov 2026 11:07:00 GMT", 400), ("X-HTTP-Method-Override: DELETE", 400),
      ("Kvd-TTL: 5s", 400),
    ]
    for core in 0..<cores {
      let path = "/" + node.key(on: core)
      let json = "Content-Type: application/merge-patch+json"
      #expect(node.ask("PUT", path, body: "{}").status == 201)
      for (field, status) in fields {
        // A PUT stores the encoding.
        if !field.hasPrefix("Content-Encoding") {
          // More than once, so that no head is taken for one that was seen before.
          for _ in 0..<5 { #expect(node.ask("PUT", path, field, body: "56789").status == status) }
          #expect(node.ask("PUT", path, [field], [UInt8](repeating: 7, count: 40_000)).status == status)
        }
        #expect(node.ask("POST", path + "?op=append", field, body: "5").status == status)
        #expect(node.ask("PATCH", path, field, json, body: "{\"a\":1}").status == status)
        #expect(node.ask("DELETE", path, field).status == status)
        #expect(node.ask("PUT", "/v1/maps/m", field, body: "{\"ttl\":\"1h\"}").status == status)
        #expect(node.ask("POST", "/v1/batch", field, body: "[{\"op\":\"delete\",\"key\":\"k\"}]").status == status)
        #expect(node.ask("GET", path, field).text == "{}")
      }
    }
    let coded = node.ask("POST", "/k?op=append", "Content-Encoding: gzip", body: "1")
    #expect(coded["accept-encoding"] == "identity" && coded["accept-patch"] == nil)
    node.checkAtRest()
  }

  @Test("caches ask before they use a value: all that has content says so, and 304")
  func caches() {
    let node = TestNode()
    let tag = node.ask("PUT", "/k", body: "1").etag
    _ = node.ask("PUT", "/long", [], [UInt8](repeating: 7, count: 40_000))
    _ = node.ask("PUT", "/typed", "Content-Type: own/type", body: "1")
    // The short way of plain requests comes with the second one.
    for path in ["/k", "/k", "/k", "/long", "/typed", "/none", "/", "/metrics", "/v1/maps/default", "/k?at=/a"] {
      #expect(node.ask("GET", path)["cache-control"] == "no-cache", "\(path)")
    }
    let unchanged = node.ask("GET", "/k", "If-None-Match: \(tag)")
    #expect(unchanged.status == 304 && unchanged["cache-control"] == "no-cache")
    #expect(node.ask("PUT", "/k", body: "2")["cache-control"] == nil)
    node.checkAtRest()
  }

  @Test("values saved with a mark or in UTF-16 are kept as they are, and can be edited and read inside")
  func saved() {
    let node = TestNode()
    let little = { (text: String) in text.utf16.flatMap { [UInt8(truncatingIfNeeded: $0), UInt8($0 >> 8)] } }
    let forms: [(String) -> [UInt8]] = [
      { [0xEF, 0xBB, 0xBF] + Array($0.utf8) }, { little("\u{FEFF}" + $0) }, { little($0) },
    ]
    for form in forms {
      #expect(node.ask("PUT", "/k", ["Content-Type: application/json"], form("{\"a\": [1, \"é\"]}\r\n")).status < 300)
      #expect(node.ask("GET", "/k").body == form("{\"a\": [1, \"é\"]}\r\n"))
      #expect(node.ask("GET", "/k?at=/a/1").text == "\"é\"")
      #expect(node.ask("PUT", "/k?at=/a/-", [], form("2\r\n")).status == 200)
      #expect(node.ask("GET", "/k").body == form("{\"a\": [1, \"é\",2]}\r\n"))
      let merge = ["Content-Type: application/merge-patch+json"]
      #expect(node.ask("PATCH", "/k", merge, form("{\"a\":null,\"b\":3}")).status == 200)
      #expect(node.ask("GET", "/k").body == form("{\"b\":3}\r\n"))
      let patch = ["Content-Type: application/json-patch+json"]
      #expect(node.ask("PATCH", "/k", patch, form("[{\"op\":\"remove\",\"path\":\"/b\"}]")).status == 200)
      #expect(node.ask("GET", "/k").body == form("{}\r\n"))
      #expect(node.ask("PUT", "/v1/maps/saved", [], form("{\"ttl\":\"1h\"}")).status == 200)
      #expect(node.ask("POST", "/v1/batch", [], form("[{\"op\":\"get\",\"key\":\"none\"}]")).status == 200)
    }
    node.checkAtRest()
  }
}
