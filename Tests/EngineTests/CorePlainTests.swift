import Testing

@testable import Basics
@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport

@Suite("The short way and the long way")
struct CorePlainTests {
  private static let contentTypes = [
    "", "application/json", "text/plain; charset=utf-8", "application/octet-stream", "Text/Odd; a=\"b\"", "image/png",
  ]

  /// A request that may or may not be plain, with what a client may vary.
  private func randomRequest(_ random: inout TestRandom) -> [UInt8] {
    let isPut = random.chance(2)
    var target = "/key-\(random.below(40))"
    if random.chance(10) { target = "/" + ["v1", "v1/x", "v12", "livez", "lives", "m", "messages2"][random.below(7)] }
    if random.chance(12) { target = "/v1/maps/" + ["default", "m", "short"][random.below(3)] + target }
    if random.chance(20) { target += isPut ? "?ttl=5s" : "?read=local" }
    if random.chance(30) { target += "%41" }
    var fields: [String] = []
    if random.chance(10) { fields.append("If-None-Match: \"1-1-1\"") }
    if random.chance(40) { fields.append("Connection: keep-alive") }
    guard isPut else { return request(random.chance(8) ? "HEAD" : "GET", target, fields, nil) }
    let contentType = CorePlainTests.contentTypes[random.below(CorePlainTests.contentTypes.count)]
    if !contentType.isEmpty { fields.append("Content-Type: \(contentType)") }
    let count = [0, 1, 99, 100, 101, 1000, 4096, 4097, 9000][random.below(9)]
    let body = [UInt8](repeating: UInt8(ascii: "a") + UInt8(random.below(26)), count: count)
    if random.chance(5) { return request("POST", "/v1/logs/\(["a", "b"][random.below(2)])", fields, body) }
    return request(random.chance(4) ? "POST" : "PUT", target, fields, body)
  }

  @Test("they give the same bytes for the same requests", arguments: [1, 2, 3, 4] as [UInt64])
  func twins(seed: UInt64) {
    // A node that logs every request goes the long way with all of them.
    let short = TestNode()
    let long = TestNode(logLevel: .debug)
    var random = TestRandom(seed: seed)
    var clients = [short.connect(), long.connect()]
    for _ in 0..<400 {
      var burst: [UInt8] = []
      for _ in 0...random.below(20) { burst += randomRequest(&random) }
      if random.chance(50) {
        burst += Array("GET /key-1 HTTP/1.0\r\nConnection: keep-alive\r\n\r\n".utf8)
      }
      for client in clients { client.send(burst) }
      short.settle()
      long.settle()
      let texts = clients.map { $0.takeText() }
      #expect(texts[0] == texts[1])
      #expect(!texts[0].isEmpty)
      if texts[0] != texts[1] { return }
      if random.chance(30) {
        let last = request("GET", "/key-2", ["Connection: close"], nil)
        for client in clients { client.send(last) }
        short.settle()
        long.settle()
        #expect(clients[0].takeText() == clients[1].takeText())
        clients = [short.connect(), long.connect()]
      }
    }
    short.checkAtRest()
    long.checkAtRest()
  }

  /// A cluster whose first node owns everything; the other one has copies.
  private func replicated(logLevel: LogLevel) -> TestCluster {
    var limits = TestNode.limits
    limits.writeTimeout = 20
    let cluster = TestCluster(2, cores: 2, limits: limits, factor: 2, owner: 0, logLevel: logLevel)
    cluster.advance(100)
    return cluster
  }

  @Test("a PUT that is relayed gets the same response on the fast path as on the slow one")
  func relayedTwins() {
    let responses = [LogLevel.info, .debug].map { level in
      let cluster = replicated(logLevel: level)
      let client = cluster.nodes[1].connect()
      return (0..<20).map { round in
        client.send(Array("PUT /k\(round % 7) HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nv".utf8))
        cluster.advance(5)
        return String(decoding: client.received, as: UTF8.self)
      }.last!
    }
    #expect(responses[0] == responses[1])
    #expect(responses[0].split(separator: "\r\n").count { $0.hasPrefix("HTTP/1.1 20") } == 20)
  }

  @Test("they do where answers wait for other nodes, too", arguments: [1, 2, 3, 4] as [UInt64])
  func replicatedTwins(seed: UInt64) {
    let twins = [replicated(logLevel: .info), replicated(logLevel: .debug)]
    var random = TestRandom(seed: seed)
    var clients = twins.map { cluster in (0..<3).map { _ in cluster.nodes[0].connect() } }
    var answers = 0
    for round in 0..<300 {
      // Without a lease nothing is written.
      let lease: UInt64 = random.chance(8) ? 0 : .max
      let bursts = (0..<3).map { _ in (0...random.below(12)).flatMap { _ in randomRequest(&random) } }
      // Who waits: until the other node has it, or until the time is over; some are gone by then.
      let (waits, leaves) = (random.chance(10), random.chance(9))
      for (place, cluster) in twins.enumerated() {
        let node = cluster.nodes[0]
        node.lease = lease
        for (client, burst) in zip(clients[place], bursts) { client.send(burst) }
        node.settle()
        if leaves {
          clients[place][0].reset()
          node.settle()
        }
        if waits || lease == 0 { node.advance(30) }
        node.lease = .max
        cluster.advance(5)
        for core in 0..<2 {
          let left = node.cores[core].operations.postponed.count
          #expect(left == 0)
        }
      }
      let texts = clients.map { $0.dropFirst(leaves ? 1 : 0).map { $0.takeText() } }
      #expect(texts[0] == texts[1], "round \(round)")
      if texts[0] != texts[1] { return }
      answers += texts[0].count { !$0.isEmpty }
      if leaves { for place in twins.indices { clients[place][0] = twins[place].nodes[0].connect() } }
    }
    #expect(answers > 700)
    for cluster in twins { cluster.checkAtRest() }
  }
}
