import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport

@Suite("Clients with much work take turns") struct FairTurnTests {
  private let node = TestNode()

  private func batch(_ count: Int, last: String) -> [UInt8] {
    let puts = (0..<count).map { #"{"op":"put","key":"k\#($0)","value":"v\#($0)"}"# }
    return request("POST", "/v1/batch", body: "[" + (puts + [last]).joined(separator: ",") + "]")
  }

  @Test("a deep pipeline yields to a single request, and keeps its order")
  func pipeline() {
    let (heavy, light) = (node.connect(), node.connect())
    heavy.send((0..<6000).flatMap { request("PUT", "/k", body: String(1000 + $0)) })
    light.send(request("GET", "/k"))
    node.settle()
    #expect(light.takeAnswers().map { Int($0.text)! < 6000 } == [true])
    #expect(heavy.takeAnswers().count == 6000 && node.ask("GET", "/k").text == "6999")
  }

  @Test("while many connections ask for reports, turns only read, and the reports follow in order")
  func crowdOfReports() {
    var crowd: [TestClient] = []
    var answered: [Int] = []
    func collect() { answered += crowd.indices.filter { !crowd[$0].takeAnswers().isEmpty } }
    for _ in 0..<6 {
      crowd += (0..<20).map { _ in node.connect() }
      for client in crowd.suffix(20) { client.send(request("GET", "/v1/ring")) }
      node.turn(0)
      collect()
    }
    #expect(answered.count <= 1)
    for _ in 0..<1000 where answered.count < crowd.count {
      node.turn(0)
      collect()
    }
    #expect(answered == Array(crowd.indices))
    node.checkAtRest()
  }

  @Test("one turn starts a bounded amount of large sends")
  func largeSends() {
    let value = String(repeating: "v", count: 400_000)
    #expect(node.ask("PUT", "/k", body: value).status == 201)
    let clients = (0..<20).map { _ in node.connect() }
    for client in clients { client.send(request("GET", "/k")) }
    node.turn(0)
    let sent = node.cores[0].shard.metrics.value(.sentBytes)
    #expect(1_000_000..<1_500_000 ~= sent)
    node.settle()
    #expect(clients.allSatisfy { $0.takeAnswers().map(\.text) == [value] })
  }

  @Test("a batch that is read in slices does nothing if its end is malformed", arguments: [256, 257, 513, 3000])
  func slicedBatch(count: Int) {
    let client = node.connect()
    client.send(batch(count, last: #"{"op":"none","key":"k"}"#) + request("GET", "/k0"))
    client.send(batch(count, last: #"{"op":"delete","key":"k0"}"#) + request("GET", "/k\(count - 1)"))
    node.settle()
    let answers = client.takeAnswers()
    #expect(answers.map(\.status) == [400, 404, 200, 200] && answers.last?.text == "v\(count - 1)")
    #expect(answers.first?.text.contains(String(count)) == true && node.ask("GET", "/k0").status == 404)
    node.checkAtRest()
  }
}
