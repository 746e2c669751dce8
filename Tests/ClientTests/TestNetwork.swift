import KVClientCore
import Testing
import Wire

/// A client and its nodes, with a clock and a network that the test has in hand.
struct TestNetwork: ~Copyable {
  /// One connection and the node at its other end.
  struct Link {
    let address: String
    var node: TestNode
    /// Whether answers arrive.
    var isSilent = false
    /// Whether it starts with an HTTP upgrade.
    var awaitsUpgrade: Bool = false
  }

  var core: ClientCore
  var store = TestStore()
  var now: UInt64 = 1000
  /// The open connections.
  var links: [Int: Link] = [:]
  var connects: [String] = []
  var events: [ClientEvent] = []
  var results: [ClientConnection.Tag: Result<ClientAnswer, ClientFailure>] = [:]
  var bundles: [ClientConnection.Tag: ClientResults] = [:]
  /// Whether nodes take connections at all, and those that don't.
  var isReachable = true
  var unreachable: Set<String> = []
  /// The clusters of the nodes that aren't in the usual one, by address.
  var clusters: [String: UniqueID] = [:]
  /// The name that nodes with a ring announce; nil for none, as before 0.3.0.
  var clusterName: String?
  /// Whether the next answer says that it is a megabyte longer than it is.
  var damagesLength = false
  /// Bytes that a connection takes in one exchange.
  var bandwidth = Int.max
  /// Bytes that each connection's socket reports as unacknowledged.
  var sendQueue = 0
  /// Addresses that are names, and the connections that wait until the test has looked them up.
  var names: Set<String> = []
  var lookups: [Int: String] = [:]
  /// Addresses that lead to the nodes of the ring in turn.
  var balancers: Set<String> = []
  private var turn: Int = 0
  /// The upgrade requests that were received, and the response to them.
  var upgrades: [String] = []
  var upgradeResponse: String = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: kvd\r\n\r\n"

  init(_ addresses: [String] = ["a", "b", "c"], token: [UInt8] = [], seed: UInt64 = 1) {
    core = ClientCore(addresses: addresses, sender: UniqueID(high: 5, low: 6), token: token, seed: seed)
  }

  /// The first open connection.
  var link: Int? { links.keys.min() }
  /// The node at its other end.
  var node: TestNode {
    get { links[link!]!.node }
    set { links[link!]!.node = newValue }
  }

  /// Who answers at an address, which is a letter or that of a node in the ring.
  func node(at address: String) -> NodeID {
    let known = store.ring?.nodes.first { "\($0.address)" == address }?.id
    return known ?? UniqueID(high: 3, low: UInt64(address.utf8.first!))
  }

  /// Lets the client do what is due. Returns when it wants to be called again.
  mutating func step() -> UInt64 {
    core.sampleSendQueues(now: now) { [sendQueue] _ in sendQueue }
    var due = core.advance(now: now)
    while !core.effects.isEmpty {
      let effects = core.effects
      core.effects = []
      for effect in effects {
        switch effect {
        case .connect(let number, let address, _): connect(number, address)
        case .disconnect(let number): links[number] = nil
        case .finish(let tag, let result):
          #expect(results[tag] == nil)
          results[tag] = result
        case .finishAll(let tag, let results):
          #expect(bundles[tag] == nil)
          bundles[tag] = results
        case .tell(let event): events.append(event)
        }
      }
      due = core.advance(now: now)
    }
    return due
  }

  private mutating func connect(_ number: Int, _ address: String) {
    connects.append(address)
    guard names.contains(address) else { return open(number, address) }
    core.resolving(number)
    lookups[number] = address
  }

  /// All names are known now.
  mutating func resolve() {
    for (number, address) in lookups where core.wants(number) {
      core.resolved(number, now: now)
      open(number, address)
    }
    lookups = [:]
  }

  private mutating func open(_ number: Int, _ address: String) {
    guard isReachable, !unreachable.contains(address) else { return core.ended(number, "refused", now: now) }
    var node = TestNode()
    node.id = self.node(at: address)
    if balancers.contains(address), let nodes: [RingPage.Node] = store.ring?.nodes {
      turn += 1
      node.id = nodes[turn % nodes.count].id
    }
    node.cluster = clusters[address] ?? TestNode.cluster
    node.nameHash = clusterName.map(Greeting.hash(name:)) ?? 0
    links[number] = Link(address: address, node: node, awaitsUpgrade: address.hasPrefix("http"))
    core.connected(number)
  }

  /// Brings what the client sends to the nodes, and the answers back as long as `isAnswering`.
  mutating func exchange(isAnswering: Bool = true) {
    for number in links.keys.sorted() {
      var sent: [UInt8] = []
      core.send(number) { [bandwidth] in
        sent += $0.prefix(bandwidth)
        return sent.count
      }
      guard var link = links[number] else { continue }
      if link.awaitsUpgrade {
        upgrades.append(String(decoding: sent, as: UTF8.self))
        links[number]!.awaitsUpgrade = false
        for byte in upgradeResponse.utf8 { withUnsafeBytes(of: byte) { core.receive(number, $0, now: now) } }
        continue
      }
      var answers = link.node.receive(sent, &store)
      links[number] = link
      if damagesLength, !answers.isEmpty {
        damagesLength = false
        answers[2] ^= 16
      }
      guard isAnswering, !link.isSilent, !answers.isEmpty else { continue }
      answers.withUnsafeBytes { core.receive(number, $0, now: now) }
    }
  }

  /// The first connection ends, or this one, and with it all that was on its way.
  mutating func breakConnection(_ number: Int? = nil) {
    guard let number = number ?? link else { return }
    core.ended(number, "reset", now: now)
    links[number] = nil
  }

  /// Lets time pass. The client runs only when it has asked to, or has received something.
  mutating func pass(_ milliseconds: UInt64) {
    let end: UInt64 = now + milliseconds
    while now < end {
      _ = step()
      exchange()
      let due: UInt64 = step()
      now = links.keys.contains { core.hasOutput($0) } ? now + 1 : max(now + 1, min(due, end))
    }
  }

  /// Goes on until everything is answered, `limit` milliseconds at most.
  mutating func run(limit: UInt64 = 60_000) {
    let end = now + limit
    while core.count > 0, now < end {
      let due = step()
      exchange()
      let hasOutput = links.keys.contains { core.hasOutput($0) }
      if core.count > 0, !hasOutput { now = max(now, min(due, now + 10)) }
    }
    _ = step()
    let left = core.count
    #expect(left == 0)
  }
}
