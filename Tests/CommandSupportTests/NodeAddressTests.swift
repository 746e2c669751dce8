import ServerWire
import Testing

@testable import CommandSupport

@Suite struct NodeAddressTests {
  @Test(
    "hosts, ports and URLs are normalized",
    arguments: [
      ("n1", "http://n1:3000"), ("4000", "http://127.0.0.1:4000"), ("0.0.0.0:5", "http://127.0.0.1:5"),
      ("::1", "http://[::1]:3000"), ("HTTPS://n1/v1/keys", "https://n1:443"), ("http://n1", "http://n1:80"),
    ])
  func normalizes(text: String, url: String) throws { #expect(try NodeAddress(text).url == url) }

  @Test("invalid addresses are rejected", arguments: ["", "ftp://n1", "n1:65536", "n 1"])
  func rejects(text: String) { #expect(throws: ClientFailure.self) { try NodeAddress(text) } }

  @Test("keys are percent-encoded for paths and for queries")
  func encodes() {
    #expect(URLText.encode("a b/ü&?") == "a%20b/%C3%BC&%3F")
    #expect(URLText.encode("a&b=c", inQuery: true) == "a%26b%3Dc")
  }
}
