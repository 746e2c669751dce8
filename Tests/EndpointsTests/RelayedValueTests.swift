import Testing

@testable import EngineTestSupport

@Suite("Reads look the same on the owner and on a node that relays them")
struct RelayedValueTests {
  @Test("an empty value is a value, and a 304 has none", arguments: [0, 1])
  func emptyValue(asked: Int) {
    let cluster = TestCluster(2)
    cluster.settle()
    let (empty, other) = (cluster.key(of: 0), cluster.key(of: 0, 1))
    func ask(_ method: String, _ target: String, _ body: String? = nil) -> Answer {
      let client = cluster.nodes[asked].connect()
      client.send(request(method, target, body: body))
      cluster.advance(10)
      return client.takeAnswers()[0]
    }
    #expect(ask("PUT", "/" + empty, "").status == 201 && ask("PUT", "/" + other, "x").status == 201)
    #expect(ask("GET", "/\(empty)?read=committed").fields["content-type"] == "application/octet-stream")
    #expect(ask("GET", "/\(empty)?touch=1h").fields["content-type"] == "application/octet-stream")
    #expect(ask("POST", "/v1/batch", #"[{"op":"get","key":"\#(empty)"}]"#).text.contains(#""value":"""#))
    let unchanged = ask("POST", "/v1/batch", #"[{"op":"get","key":"\#(other)","if-none-match":"*"}]"#).text
    #expect(unchanged.contains("304") && !unchanged.contains("value"))
  }
}
