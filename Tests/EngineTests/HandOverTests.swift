import Testing

@testable import Engine
@testable import EngineTestSupport

/// Plain requests for keys of other cores.
@Suite struct HandOverTests {
  @Test("the responses are the same bytes on whichever core the key is", arguments: [2, 3])
  func sameBytes(cores: Int) {
    func responses(cores: Int) -> String {
      let node = TestNode(cores: cores)
      let client = node.connect(0)
      let variants: [(query: String, fields: [String], size: Int)] = [
        ("", [], 100), ("", [], 100), ("", [], 0), ("", [], 4096), ("", [], 4097), ("", [], 20_000), ("?ttl=1h", [], 5),
        ("", ["Content-Type: application/json"], 5), ("", ["Content-Type: text/html"], 5),
        ("", ["Content-Type: x/unknown"], 5),
      ]
      for path in (0..<6).flatMap({ ["/key\($0)", "/v1/maps/m/key\($0)"] }) {
        client.send(request("GET", path))
        for (query, fields, size) in variants {
          client.send(request("PUT", path + query, fields, [UInt8](repeating: 49, count: size)))
          client.send(request("GET", path) + request("GET", path) + request("HEAD", path))
        }
        node.settle()
      }
      node.checkAtRest()
      return client.text
    }
    let expected = responses(cores: 1)
    #expect(expected.ranges(of: "HTTP/1.1 ").count == 12 * 41)
    #expect(responses(cores: cores) == expected)
  }

  @Test("a pipelined batch leaves together, but doesn't wait for the next one")
  func oneSend() {
    let node = TestNode(cores: 2)
    let client = node.connect(0)
    let batch = request("PUT", "/" + node.key(on: 0), body: "v") + request("PUT", "/" + node.key(on: 1), body: "v")
    node.settle()
    client.send(batch)
    node.turn(0)
    node.turn(1)
    #expect(!client.isTaking && client.receivedCount == 0)
    // The next batch arrives in the turn that has the other core's answer.
    node.tick(nanoseconds: 1000)
    client.send(batch)
    node.turn(0)
    node.holdsMail = true
    node.settle()
    #expect(client.takeAnswers().map(\.status) == [201, 201, 200])
    node.holdsMail = false
    node.settle()
    #expect(client.takeAnswers().map(\.status) == [200])
    node.checkAtRest()
  }
}
