import KVClientCore
import Testing
import Wire

/// Nodes that are silent, cut off or back, and load balancers.
@Suite struct NodeChoiceTests {
  private static let ingress: String = "http://kv.example.com:8080/a/b/"

  /// A client of three nodes that has only connected.
  private func connected(to address: String, token: [UInt8] = []) -> TestNetwork {
    var network: TestNetwork = TestNetwork([address], token: token)
    network.store.ring = testRing(1...3)
    network.balancers = ["balancer", Self.ingress]
    network.pass(100)
    return network
  }

  /// Writes 30 keys every 100 ms.
  private func work(seconds: UInt64, _ network: inout TestNetwork) {
    for _ in 0..<seconds * 10 {
      for key in 0..<30 as Range<UInt64> {
        let tag: UInt64 = network.now * 100 + key
        network.core.submit(sessionIncrement("k\(key)"), tag, deadline: network.now + 10_000, now: network.now)
      }
      network.pass(100)
    }
  }

  private func nodes(_ network: borrowing TestNetwork) -> [UInt64] { network.links.values.map(\.node.id.low).sorted() }

  @Test("rare calls with a short timeout leave a silent node")
  func shortTimeouts() {
    var network: TestNetwork = connected(to: "10.0.0.1:3100")
    network.links[network.link!]!.isSilent = true
    network.unreachable = ["10.0.0.1:3100"]
    for tag in 1...4 as ClosedRange<UInt64> {
      network.core.submit(sessionIncrement(), tag, deadline: network.now + 50, now: network.now)
      network.pass(1000)
    }
    #expect((try? network.results[4]?.get().status) == 200)
  }

  @Test(
    "a long poll leaves a node that is cut off", arguments: ["10.0.0.1:3100", "balancer", ingress], [[], [1 as UInt8]])
  func cutOff(address: String, token: [UInt8]) throws {
    var network: TestNetwork = connected(to: address, token: token)
    if address == "balancer" { network.unreachable = ["10.0.0.1:3100", "10.0.0.2:3100", "10.0.0.3:3100"] }
    var ring = try #require(network.store.ring)
    ring.owners = [UInt16](repeating: UInt16(network.node.id.low - 1), count: partitionCount)
    ring.version += 1
    network.store.ring = ring
    network.pass(200)
    network.store.cutOff = [network.node.id]
    let poll: ClientOperation = try ClientJob.question(map: [109], type: "t")
    network.core.submit(poll, 1, deadline: network.now + 60_000, now: network.now)
    network.pass(2000)
    #expect((try? network.results[1]?.get().status) == 200)
  }

  @Test("no connection is closed while all nodes lack a majority", arguments: ["10.0.0.1:3100", ingress])
  func election(address: String) {
    var network: TestNetwork = connected(to: address)
    work(seconds: 1, &network)
    network.store.cutOff = Set(network.store.ring!.nodes.map(\.id))
    network.core.submit(increment(), 1, deadline: network.now + 60_000, now: network.now)
    network.pass(20_000)
    #expect(network.results[1] == nil && network.links.count <= 4 && network.connects.count < 80)
    #expect(!network.events.contains { if case .disconnected = $0 { true } else { false } })
  }

  @Test("calls that succeed one at a time cause no probes")
  func noProbes() {
    var network: TestNetwork = connected(to: "10.0.0.1:3100")
    for tag in 1...10 as ClosedRange<UInt64> {
      network.core.submit(sessionIncrement(), tag, deadline: network.now + 1000, now: network.now)
      network.pass(2000)
    }
    #expect(network.store.executed == 10 && network.store.probes == 0)
  }

  @Test("a node that returns is used at once, however often its address has failed")
  func restart() {
    var network: TestNetwork = connected(to: "10.0.0.1:3100")
    network.unreachable = ["10.0.0.3:3100"]
    work(seconds: 45, &network)
    network.unreachable = []
    network.store.ring!.nodes[2].id = UniqueID(high: 9, low: 4)
    network.store.ring!.version += 1
    work(seconds: 1, &network)
    #expect(nodes(network) == [1, 2, 4])
  }

  @Test("a client returns to its load balancer")
  func returns() {
    var network: TestNetwork = connected(to: "balancer")
    work(seconds: 1, &network)
    network.unreachable = ["balancer"]
    for (number, link) in network.links where link.address == "balancer" { network.breakConnection(number) }
    work(seconds: 3, &network)
    network.unreachable = []
    network.pass(16_000)
    let before: UInt64? = network.links.values.first { $0.address == "balancer" }?.node.requests
    work(seconds: 1, &network)
    #expect(network.links.values.first { $0.address == "balancer" }?.node.requests ?? 0 >= (before ?? 0) + 10)
  }

  @Test("through an ingress, a client keeps one connection to each node, and uses no other address")
  func throughIngress() {
    var network: TestNetwork = connected(to: Self.ingress)
    work(seconds: 3, &network)
    #expect(nodes(network) == [1, 2, 3] && Set(network.connects) == [Self.ingress] && network.store.executed == 900)
    #expect(
      network.upgrades.first
        == "GET /a/b/v1/frames HTTP/1.1\r\nHost: kv.example.com:8080\r\nConnection: Upgrade\r\nUpgrade: kvd\r\n\r\n")
  }

  @Test(
    "a failed upgrade is explained",
    arguments: [
      ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\nno", "status 404"),
      ("SSH-2.0-OpenSSH\r\n", "not HTTP"),
    ])
  func failedUpgrade(response: String, expected: String) {
    var network: TestNetwork = TestNetwork([Self.ingress])
    network.upgradeResponse = response
    network.core.submit(sessionIncrement(), 1, deadline: network.now + 500, now: network.now)
    network.run()
    guard case .failure(.unavailable(let reason)) = network.results[1] else { return #expect(Bool(false)) }
    #expect(reason.contains(expected), "\(reason)")
  }

  @Test("URLs are parsed strictly")
  func urls() {
    let valid: [String: String] = [
      "http://a": "a 80", "HTTPS://a.b/": "a.b 443", "http://[::1]:3000/x": "::1 3000", "https://[::1]": "::1 443",
    ]
    for (text, expected) in valid { #expect(IngressAddress(text).map { "\($0.host) \($0.port)" } == expected) }
    let invalid: [String] = [
      "a:1", "http://", "http://a:", "http://a:0", "http://a:65536", "http://u@a", "http://a/?q", "http://a/x\r\ny",
      "http://[::1", "http://[::1]x", "http://::1",
    ]
    for text in invalid { #expect(IngressAddress(text) == nil, "\(text)") }
  }
}
