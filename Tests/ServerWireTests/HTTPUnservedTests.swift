import Testing

@testable import ServerWire
@testable import WireTestSupport

@Suite("Header fields that a write must not be done without")
struct HTTPUnservedTests {
  private func unserved(_ method: String, _ fields: String...) -> UnservedField {
    let lines = (["Host: h"] + fields).map { $0 + "\r\n" }.joined()
    let parsed = parseAtEverySplit(Array("\(method) /k HTTP/1.1\r\n\(lines)\r\n".utf8))
    #expect(parsed.result == .complete)
    return parsed.unserved
  }

  @Test(
    "each is found, whatever its case",
    arguments: [
      ("Content-Range: bytes 5-9/10", .contentRange), ("content-range:bytes */10", .contentRange),
      ("Content-Encoding: gzip", .contentEncoding), ("CONTENT-ENCODING: identity, br", .contentEncoding),
      ("If-Unmodified-Since: Sat, 21 Nov 2026 11:07:00 GMT", .unmodifiedSince),
      ("If: <urn:uuid:1> ([\"1-1-1\"])", .condition), ("If-Schedule-Tag-Match: \"1\"", .condition),
      ("If-None-Matches: *", .condition), ("X-HTTP-Method-Override: DELETE", .method),
      ("x-http-method: PATCH", .method), ("X-Method-Override: DELETE", .method), ("Kvd-TTL: 5000ms", .timeToLive),
    ] as [(String, UnservedField)])
  func found(field: String, unserved: UnservedField) {
    for method in ["PUT", "POST", "DELETE", "PATCH"] { #expect(self.unserved(method, field) == unserved) }
    for method in ["GET", "HEAD", "OPTIONS"] { #expect(self.unserved(method, field) == .none) }
  }

  @Test(
    "what says nothing to a write is left out",
    arguments: [
      "If-Modified-Since: Sat, 21 Nov 2026 11:07:00 GMT", "If-Range: \"1-1-1\"", "Range: bytes=0-1",
      "Content-Encoding: identity", "Content-Encoding:", "Content-Language: de", "X-Forwarded-For: ::1",
      "Keep-Alive: 5",
      "I: 1", "Iffy: 1", "Content-Ranges: 1", "Accept-Encoding: gzip", "Prefer: return=minimal", "TE: trailers",
    ])
  func leftOut(field: String) { #expect(unserved("PUT", field) == .none) }

  @Test("If-Match takes the place of If-Unmodified-Since, on whichever side it stands")
  func precedence() {
    let (match, date) = ("If-Match: \"1-1-1\"", "If-Unmodified-Since: Sat, 21 Nov 2026 11:07:00 GMT")
    #expect(unserved("PUT", match, date) == .none && unserved("PUT", date, match) == .none)
    #expect(unserved("PUT", date, match, "Content-Range: bytes 0-1/2") == .contentRange)
  }
}
