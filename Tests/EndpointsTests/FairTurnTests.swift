import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport

@Suite("Clients with much work take turns") struct FairTurnTests {
  private let node: TestNode

  init() {
    var limits = TestNode.limits
    limits.connections = 1000
    node = TestNode(limits: limits)
  }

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

  @Test("a pipeline pays for the growth of the index that its new keys cause")
  func newKeys() {
    #expect(node.ask("PUT", "/v1/maps/m", body: #"{"mode":"atomic"}"#).status == 200)
    let client = node.connect()
    func turnsOfLoad() -> Int {
      let before = node.turns
      client.send((0..<20_000).flatMap { request("PUT", "/v1/maps/m/\($0)", body: "v") })
      node.settle()
      #expect(client.takeAnswers().count == 20_000)
      return node.turns - before
    }
    let (inserting, overwriting) = (turnsOfLoad(), turnsOfLoad())
    #expect(inserting > overwriting * 3 / 2)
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

  /// Has so many new clients ask for the ring.
  private func askForReports(_ count: Int, _ fields: [String] = []) -> [TestClient] {
    let crowd = (0..<count).map { _ in node.connect() }
    for client in crowd { client.send(request("GET", "/v1/ring", fields, nil)) }
    node.turn(0)
    return crowd
  }

  @Test("a single request is served at once, even if its connection has sent a batch before")
  func singleAfterBatch() {
    let client = node.connect()
    let value = String(repeating: "v", count: 1000)
    let singles = [(request("PUT", "/p", body: value), 201), (request("GET", "/p", "Cookie: \(value)"), 200)]
    for (single, status) in singles {
      client.send(batch(10, last: #"{"op":"get","key":"k"}"#))
      node.settle()
      #expect(client.takeAnswers().count == 1)
      for _ in 0..<3 { node.connect().send((0..<6000).flatMap { _ in request("GET", "/k0") }) }
      node.turn(0)
      client.send(single)
      node.turn(0)
      #expect(client.takeAnswers().map(\.status) == [status])
      node.settle()
    }
  }

  @Test("many responses of medium size take turns, and a small one passes them")
  func mediumResponses() {
    _ = node.ask("PUT", "/medium", body: String(repeating: "x", count: 20_000))
    let (crowd, client) = ((0..<300).map { _ in node.connect() }, node.connect())
    for each in crowd { each.send(request("GET", "/medium")) }
    client.send(request("GET", "/missing"))
    node.turn(0)
    #expect(client.takeAnswers().count == 1)
    let first = crowd.flatMap { $0.takeAnswers() }.count
    node.settle()
    #expect(first < 110 && first + crowd.flatMap { $0.takeAnswers() }.count == 300)
  }

  @Test("a pipeline does not wait behind many reports")
  func pipelineBesideReports() {
    _ = askForReports(100)
    let client = node.connect()
    client.send((0..<100).flatMap { _ in request("GET", "/k") })
    for _ in 0..<6 { node.turn(0) }
    #expect(client.takeAnswers().count == 100)
  }

  @Test("a long queue of reports refuses clients that have left, and serves the others")
  func abandonedReports() {
    let (gone, waiting) = (askForReports(100), askForReports(100))
    for client in gone { client.end() }
    node.settle()
    #expect(gone.flatMap { $0.takeAnswers() }.count { $0.status == 503 } > 90)
    #expect(waiting.allSatisfy { $0.takeAnswers().map(\.status) == [200] })
  }

  @Test("the reports that wait take a bounded amount of memory")
  func boundedReports() {
    let limit = node.cores[0].connections.memory.limits[.input]
    let crowd = askForReports(limit / 12_000, ["Cookie: " + String(repeating: "c", count: 8000)])
    #expect(node.cores[0].connections.inputBytes < limit / 2 + 10_000)
    node.settle()
    let statuses = crowd.flatMap { $0.takeAnswers() }.map(\.status)
    #expect(statuses.count == crowd.count && Set(statuses) == [200, 503])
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
