import KVClientCore
import Testing
import Wire

/// A client and several nodes that say who owns what.
@Suite struct ClientClusterTests {
  private func get(_ key: String, _ level: ReadLevel = .local) -> ClientOperation {
    var terms = ClientTerms()
    if level != .local { terms.concern = FrameConcern(read: level) }
    return try! ClientOperation(.get, map: [], key: Array(key.utf8), terms: terms)
  }

  private func number(_ result: Result<ClientAnswer, ClientFailure>?) -> Int64? {
    guard case .success(let answer) = result, answer.status == 200 else { return nil }
    return Int64(String(decoding: answer.bytes, as: UTF8.self))
  }

  /// Executes an increment for each of these tags.
  private func count(_ tags: ClosedRange<UInt64>, _ network: inout TestNetwork) {
    for tag in tags {
      network.core.submit(
        increment("k\(tag % 50)", once: "\(tag)"), tag, deadline: network.now + 60_000, now: network.now)
    }
    network.run()
  }

  @Test("operations go to the owners of their keys, also when these change")
  func owners() {
    var network = TestNetwork(["10.0.0.1:3100"])
    network.store.ring = testRing(1...3)
    // The first answer tells who the others are, and the next operations have them connected.
    count(1...50, &network)
    count(51...100, &network)
    #expect(Set(network.links.values.map(\.address)) == ["10.0.0.1:3100", "10.0.0.2:3100", "10.0.0.3:3100"])
    let before = network.links.values.map(\.node.passedOn)
    count(101...500, &network)
    #expect(network.links.values.map(\.node.passedOn) == before)

    // The second and third node take it all, and a fourth is new.
    network.store.ring = testRing(2...4, version: 2)
    network.now += 200
    _ = network.step()
    network.exchange()
    count(501...600, &network)
    let passedOn = network.links.values.map(\.node.passedOn).reduce(0, +)
    count(601...1000, &network)
    #expect(network.links.values.map(\.node.passedOn).reduce(0, +) == passedOn)
    #expect(network.store.executed == 1000)
  }

  @Test("where the owners' addresses lead nowhere, the others serve, and are asked seldom")
  func unreachable() {
    var network = TestNetwork(["gate"])
    network.store.ring = testRing(1...3)
    network.unreachable = ["10.0.0.1:3100", "10.0.0.2:3100", "10.0.0.3:3100"]
    let start = network.now
    for round in 0..<600 as Range<UInt64> {
      count(10 * round + 1...10 * round + 10, &network)
      network.now += 100
    }
    #expect(network.store.executed == 6000)
    #expect(network.now - start < 70_000)
    // Each of the three again and again, with delays that grow to half a minute.
    #expect((12...60).contains(network.connects.count), "\(network.connects.count)")
  }

  @Test("a client outlives all nodes that it was started with")
  func replacement() {
    var network = TestNetwork(["10.0.0.1:3100"])
    for first in 1...20 as ClosedRange<UInt32> {
      network.store.ring = testRing(first...first + 2, version: UInt64(first))
      network.now += 200
      _ = network.step()
      network.exchange()
      let tag = 10 * UInt64(first)
      count(tag...tag + 9, &network)
      // The oldest node ends.
      network.unreachable.insert("10.0.0.\(first):3100")
      for (number, link) in network.links where link.address == "10.0.0.\(first):3100" {
        network.breakConnection(number)
      }
    }
    #expect(network.store.executed == 200)
  }

  @Test("nodes that don't tell the ring are used one at a time")
  func released() {
    var network = TestNetwork()
    count(1...100, &network)
    network.now += 10_000
    count(101...200, &network)
    #expect(network.connects.count == 1 && network.store.executed == 200)
  }

  @Test("a client reads what it wrote, from whatever node", arguments: [ReadLevel.local, .committed])
  func readsItsWrites(level: ReadLevel) {
    var network = TestNetwork(["gate"])
    network.store.ring = testRing(1...3)
    for round in 0..<3 as Range<UInt64> { count(50 * round + 1...50 * round + 50, &network) }
    // From now on no owner can be reached, and the copy behind the gate lacks what the owners had.
    for (number, link) in network.links where link.address != "gate" {
      network.unreachable.insert(link.address)
      network.breakConnection(number)
    }
    #expect(network.links.count == 1)
    for tag in 1001...1050 as ClosedRange<UInt64> {
      network.core.submit(get("k\(tag % 50)", level), tag, deadline: network.now + 500, now: network.now)
    }
    network.run(limit: 1000)
    for tag in 1001...1050 as ClosedRange<UInt64> {
      let found = number(network.results[tag])
      #expect(found == nil || found == 3, "\(String(describing: found))")
    }
  }

  @Test("a client reads what it wrote through a node that passes reads on to a copy that is behind")
  func readsItsRelayedWrites() {
    var network = TestNetwork(["gate"])
    network.store.ring = testRing(1...1)
    network.unreachable = ["10.0.0.1:3100"]
    count(1...50, &network)
    count(51...100, &network)
    network.store.copied = [:]
    network.core.submit(get("k1", .local), 1000, deadline: network.now + 500, now: network.now)
    network.run(limit: 1000)
    #expect(network.store.executed == 100)
    #expect(network.results[1000] != nil && number(network.results[1000]) == nil)
  }

  @Test(
    "a client still reads what it wrote after it was connected to a node outside the cluster",
    arguments: [UniqueID.none, UniqueID(high: 8, low: 9)])
  func returnsToItsCluster(other: UniqueID) {
    var network = TestNetwork(["gate", "lone", "10.0.0.1:3100"])
    network.clusters["lone"] = other
    network.store.ring = testRing(1...1)
    func connect(only address: String, _ tag: UInt64) {
      network.unreachable = Set(["gate", "lone", "10.0.0.1:3100"]).subtracting([address])
      for number in network.links.keys { network.breakConnection(number) }
      network.core.submit(nil, tag, deadline: network.now + 60_000, now: network.now)
      network.run()
      #expect(network.links.values.map(\.address) == [address])
    }
    connect(only: "10.0.0.1:3100", 901)
    count(1...50, &network)
    connect(only: "lone", 902)
    connect(only: "gate", 903)
    // The copy behind the gate has none of the writes, so it must not answer.
    network.core.submit(get("k1", .local), 1000, deadline: network.now + 500, now: network.now)
    network.run(limit: 1000)
    #expect(network.results[1000] != nil && number(network.results[1000]) == nil)
  }

  @Test("events tell of connections and nodes")
  func events() {
    var network = TestNetwork(["10.0.0.1:3100"])
    network.store.ring = testRing(1...2)
    count(1...10, &network)
    var newer = testRing(2...3, version: 2)
    newer.nodes[0].state = 3
    network.store.ring = newer
    network.now += 200
    count(11...20, &network)
    count(21...30, &network)
    let expected: [ClientEvent] = [
      .connecting(address: "10.0.0.1:3100"), .connected(address: "10.0.0.1:3100"), .joined(node: "n1"),
      .joined(node: "n2"), .joined(node: "n3"), .left(node: "n1"), .changed(node: "n2", state: 3),
    ]
    for event in expected { #expect(network.events.contains(event), "\(event)") }
  }

  @Test("what a node answers counts, even behind its word that it is down")
  func lastWords() {
    var network = TestNetwork(["10.0.0.1:3100"])
    network.store.ring = testRing(1...1)
    count(1...10, &network)
    network.now += 200
    _ = network.step()
    network.exchange()
    network.core.submit(increment("last", once: "last"), 11, deadline: network.now + 1000, now: network.now)
    _ = network.step()
    var (sent, node, store) = ([UInt8](), network.node, network.store)
    let link = network.link!
    network.core.send(link) {
      sent += $0
      return $0.count
    }
    let answers = node.receive(sent, &store)
    store.ring = testRing(1...1, version: 2)
    store.ring!.nodes[0].state = 3
    let ring = node.receive([], &store)
    (ring + answers).withUnsafeBytes { network.core.receive(link, $0, now: network.now) }
    _ = network.step()
    #expect(!ring.isEmpty && number(network.results[11]) == 1)
  }

  /// What a client is told of its operations, against what the nodes did.
  @Test(
    "owners change, nodes end and fall silent: each increment counts as its caller was told", arguments: 1...100)
  func faults(seed: UInt64) {
    var random = SplitMix64(seed: seed)
    var network = TestNetwork(["10.0.0.1:3100", "10.0.0.2:3100"], seed: seed)
    network.store.ring = testRing(1...4)
    let count = 400
    var unanswered: Set<UInt64> = []
    var acknowledged: [String: Int64] = [:]
    var floors: [UInt64: Int64] = [:]
    for tag in 1...UInt64(count) {
      // Every key is incremented once, by a write that may be repeated or one that may not; some are read.
      let (key, once) = ("k\(tag)", tag % 3 == 0 ? "" : "\(tag)")
      let patience = tag % 5 == 0 ? UInt64.random(in: 1...400, using: &random) : 60_000
      network.core.submit(increment(key, once: once), tag, deadline: network.now + patience, now: network.now)
      let known = "k\(UInt64.random(in: 1...tag, using: &random))"
      floors[1000 + tag] = acknowledged[known] ?? 0
      network.core.submit(get(known), 1000 + tag, deadline: network.now + 60_000, now: network.now)
      fault(&network, &random)
      if Int.random(in: 0..<3, using: &random) > 0 { _ = network.step() }
      if Int.random(in: 0..<3, using: &random) > 0 { network.exchange() }
      network.now += UInt64.random(in: 0..<30, using: &random)
      unanswered.insert(tag)
      for old in unanswered where network.results[old] != nil {
        unanswered.remove(old)
        if number(network.results[old]) != nil { acknowledged["k\(old)"] = 1 }
      }
    }
    network.unreachable = []
    network.run()
    for tag in 1...UInt64(count) {
      let done = network.store.number("k\(tag)")
      switch network.results[tag] {
      case .success: #expect(done == 1, "\(tag)")
      case .failure(.unknown): #expect(done <= 1 && (tag % 3 == 0 || tag % 5 == 0), "\(tag)")
      default: #expect(done == 0, "\(tag): \(String(describing: network.results[tag]))")
      }
    }
    for (tag, floor) in floors { #expect(number(network.results[tag]) ?? floor >= floor, "\(tag)") }
  }

  /// Lets one thing go wrong, or get well again, at times.
  private func fault(_ network: inout TestNetwork, _ random: inout SplitMix64) {
    let numbers = network.links.keys.sorted()
    let number = numbers.randomElement(using: &random)
    let address = "10.0.0.\(Int.random(in: 1...4, using: &random)):3100"
    switch Int.random(in: 0..<60, using: &random) {
    case 0..<4: if let number { network.breakConnection(number) }
    case 4..<6: if let number { network.links[number]!.isSilent = true }
    case 6..<9:
      network.unreachable.insert(address)
      for (number, link) in network.links where link.address == address { network.breakConnection(number) }
    case 9..<15: network.unreachable.remove(address)
    case 15..<18:
      // Another owner has all that the last one had; or there is none for a moment.
      let owner = UInt16.random(in: 0...4, using: &random)
      let (start, end) = (Int.random(in: 0..<512, using: &random), Int.random(in: 512..<1024, using: &random))
      for partition in start..<end { network.store.ring!.owners[partition] = owner == 4 ? RingPage.nobody : owner }
      network.store.ring!.version += 1
    default: break
    }
  }
}
