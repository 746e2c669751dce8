import Testing

@testable import KVClientCore

private let ok = "HTTP/1.1 200 OK\r\n"
private let chunked = "Transfer-Encoding: Chunked\r\n\r\n"

struct ClientHTTPTests {
  /// The text in pieces of each size.
  func cuts(_ text: String) -> [[[UInt8]]] {
    let bytes = Array(text.utf8)
    return (1...bytes.count).map { size in
      stride(from: 0, to: bytes.count, by: size).map { Array(bytes[$0...].prefix(size)) }
    }
  }

  func response(_ pieces: [[UInt8]]) throws -> HTTPResponse {
    var response = HTTPResponse()
    for piece in pieces { try response.receive(piece) }
    try response.receiveEnd()
    return response
  }

  @Test("a request has its token, its fields and the length of its body")
  func request() {
    var request = HTTPRequest("PUT", "/k?ttl=1s", host: "n1:3000", token: Array("t".utf8))
    request.fields.append("If-Match: *")
    let head = "PUT /k?ttl=1s HTTP/1.1\r\nHost: n1:3000\r\nAuthorization: Bearer t\r\nIf-Match: *\r\n"
    #expect(request.bytes(body: [120]) == Array((head + "Content-Length: 1\r\n\r\nx").utf8))
    #expect(request.bytes() == Array((head + "\r\n").utf8) && request.targetEnd == 13)
  }

  @Test(
    "a body ends where its head says, however the bytes are cut",
    arguments: [
      (ok + "content-length:\t2 \r\n\r\nokmore", 200, "ok"),
      (ok + "Content-Length: 1\r\n" + chunked + "2;x\r\nal\r\n1\r\nl\r\n0\r\nA: b\r\n\r\nmore", 200, "all"),
      ("HTTP/1.0 404\n\nuntil the end", 404, "until the end"),
      ("HTTP/1.1 304 Not Modified\r\nContent-Length: 4\r\n\r\nmore", 304, ""),
      ("\r\nHTTP/1.1 100 Continue\r\nContent-Length: 0\r\n\r\n" + ok + "Content-Length: 1\r\n\r\nx", 200, "x"),
    ])
  func bodies(text: String, status: Int, body: String) throws {
    for pieces in cuts(text) {
      let response = try response(pieces)
      #expect(response.status == status && response.body == Array(body.utf8))
    }
  }

  @Test("fields are those of the final response")
  func fields() throws {
    for pieces in cuts("HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n" + ok + "ETag:  \"1:2\" \r\nEmpty:\r\n\r\n") {
      let response = try response(pieces)
      #expect([response["etag"], response["empty"], response["link"]] == ["\"1:2\"", "", nil])
    }
  }

  @Test(
    "what isn't a whole response is an error that says why",
    arguments: [
      (ok, ResponseError.noHead),
      (ok + "Content-Length: 10\r\n\r\nhalf", .truncated(received: 4, length: 10)),
      (ok + chunked + "4\r\nhalf\r\n", .truncated(received: 4, length: nil)),
      (ok + chunked + "x", .malformed("a malformed chunk")),
      (ok + "Content-Length: 1\r\nContent-Length: 2\r\n", .malformed("a reply with an invalid Content-Length")),
      (ok + "Transfer-Encoding: gzip\r\n", .malformed("a transfer coding other than chunked")),
      ("-ERR unknown command\r\n", .malformed("a reply that isn't HTTP/1.1")),
    ])
  func errors(text: String, error: ResponseError) {
    for pieces in cuts(text) { #expect(throws: error) { try response(pieces) } }
  }

  @Test("a head without an end is refused", arguments: ["x", "A: b\r\n"])
  func endless(line: String) {
    let pieces = [Array(ok.utf8)] + repeatElement(Array(line.utf8), count: ResponseStream.maximumHead)
    #expect(throws: ResponseError.malformed("headers larger than 64 KiB")) { try response(pieces) }
  }

  @Test("each pipelined response is counted with its last byte")
  func pipelined() throws {
    let text = ok + chunked + "0\r\n\r\nHTTP/1.1 404 No\r\nContent-Length: 1\r\n\r\nxHTTP/1.1 204 No\r\n\r\n"
    for pieces in cuts(text) {
      var stream = ResponseStream(keepsFields: false)
      var statuses: [Int] = []
      for piece in pieces {
        var offset = 0
        try piece.withUnsafeBufferPointer { bytes in
          while offset < bytes.count, let status = try stream.nextStatus(bytes, &offset) { statuses.append(status) }
        }
      }
      #expect(statuses == [200, 404, 204])
    }
  }

  @Test("events have their name, id and lines; comments are none")
  func events() {
    let mark = EventStream.Event(name: "mark", id: "7", data: Array("{}".utf8))
    for pieces in cuts(": alive\n\nevent: mark\nid: 7\ndata: {}\n\ndata: a\ndata: b\n\ndata: unfinished\n") {
      var stream = EventStream()
      #expect(pieces.flatMap { stream.read($0) } == [mark, EventStream.Event(data: Array("a\nb".utf8))])
    }
  }
}
