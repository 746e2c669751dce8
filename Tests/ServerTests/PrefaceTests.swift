import Testing

@testable import Server

@Suite struct PrefaceTests {
  private func preface(_ text: String) -> Preface { Preface(Array(text.utf8), isPeerPort: false) }

  @Test("only the request line of a plain health check is kept")
  func probe() {
    let rewritten = "GET /livez HTTP/1.1\r\nHost: kvd\r\nConnection: close\r\n\r\n"
    #expect(preface("GET /livez HTTP/1.1\r\n\r\nGET /v1/keys/a HTTP/1.1\r\n\r\n") == .probe(Array(rewritten.utf8)))
    #expect(preface("GET /liv") == .incomplete)
    #expect(preface("GET /v1/keys/a") == .client)
  }

  @Test("a TLS record is classified once it is complete")
  func record() {
    #expect(Preface([0x16, 3, 1, 0, 2, 1], isPeerPort: false) == .incomplete)
    #expect(Preface([0x16, 3, 1, 0, 2, 1, 0], isPeerPort: false) == .tls(offersSharedKey: false))
  }
}
