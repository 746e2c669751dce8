import KVClientCore
import Testing
import Wire

@Suite struct ClientCoreTests {
  @Test("connections break at any moment, and every increment counts once", arguments: 1...100)
  func countsOnce(seed: UInt64) {
    var random = SplitMix64(seed: seed)
    var network = TestNetwork(seed: seed)
    let count = 300
    for number in 1...count {
      network.core.submit(
        increment(once: "\(number)"), UInt64(number), deadline: network.now + 60_000, now: network.now)
      if Int.random(in: 0..<4, using: &random) == 0 { _ = network.step() }
      let isAnswering = Int.random(in: 0..<8, using: &random) > 0
      if Int.random(in: 0..<4, using: &random) == 0 || !isAnswering { network.exchange(isAnswering: isAnswering) }
      // What was executed and has no answer yet is lost with the connection.
      if !isAnswering || Int.random(in: 0..<16, using: &random) == 0 { network.breakConnection() }
      network.now += UInt64.random(in: 0..<20, using: &random)
    }
    network.run()
    #expect(network.store.executed == count)
    let sums = network.results.values.map { try? $0.get().bytes }.map { String(decoding: $0 ?? [], as: UTF8.self) }
    let isComplete = Set(sums) == Set((1...count).map { "\($0)" })
    #expect(isComplete)
  }

  @Test("a write without an idempotency key isn't repeated if it may have been executed")
  func unknownOutcome() {
    var network = TestNetwork()
    network.core.submit(increment(), 1, deadline: 5000, now: network.now)
    _ = network.step()
    network.exchange()
    _ = network.step()
    network.exchange(isAnswering: false)
    network.breakConnection()
    network.run()
    #expect(network.store.executed == 1)
    guard case .failure(.unknown) = network.results[1] else { return #expect(Bool(false), "\(network.results)") }
  }

  @Test(
    "a token that loses its rights makes a refusal only of a write that wasn't sent before", arguments: [401, 403],
    [false, true])
  func revoked(status: Int, wasSent: Bool) throws {
    var network = TestNetwork(["a"], token: [1])
    network.core.submit(increment(once: "a"), 1, deadline: network.now + 60_000, now: network.now)
    _ = network.step()
    network.exchange()
    if wasSent {
      _ = network.step()
      network.exchange(isAnswering: false)
    }
    network.store.status = 403
    if status == 401 {
      let (link, close) = (network.link!, network.node.close(.noToken, lastID: 1))
      close.withUnsafeBytes { network.core.receive(link, $0, now: network.now) }
    } else {
      network.breakConnection()
    }
    network.run()
    #expect(network.store.executed == (wasSent ? 1 : 0))
    switch try #require(network.results[1]) {
    case .failure(.unknown): #expect(wasSent)
    case .failure(.refused(let told, _)): #expect(!wasSent && told == status)
    case .success(let answer): #expect(!wasSent && answer.status == status)
    case let other: Issue.record("\(other)")
    }
  }

  @Test("if no node is there, an operation ends in time and says that nothing was done")
  func unavailable() {
    var network = TestNetwork()
    network.isReachable = false
    network.core.submit(increment(once: "a"), 1, deadline: network.now + 5000, now: network.now)
    network.run(limit: 5000)
    guard case .failure(.unavailable(let reason)) = network.results[1] else { return #expect(Bool(false)) }
    #expect(reason.contains("refused"), "\(reason)")
    #expect(Set(network.connects) == ["a", "b", "c"])
    // Delays grow to a second for each of the three.
    #expect((12...60).contains(network.connects.count), "\(network.connects.count)")
  }

  @Test("a node that falls silent is left for another one")
  func silence() {
    var network = TestNetwork()
    network.core.submit(increment(once: "a"), 1, deadline: network.now + 60_000, now: network.now)
    _ = network.step()
    network.exchange()
    let (first, start) = (network.link, network.now)
    while true {
      let due = network.step()
      guard network.link == first else { break }
      network.exchange(isAnswering: false)
      network.now = max(network.now + 1, due)
    }
    #expect(network.now - start <= 2000)
    network.run()
    #expect(network.store.executed == 1)
    #expect(network.connects.count == 2 && network.connects[0] != network.connects[1])
  }

  @Test("a long value crosses a slow network, but a node that takes nothing more is left", arguments: [false, true])
  func slowNetwork(stalls: Bool) throws {
    var network = TestNetwork()
    let value = [UInt8](repeating: 7, count: 1 << 20)
    network.core.submit(
      try ClientOperation(.put, map: [], key: [1], value: value), 1, deadline: network.now + 60_000, now: network.now)
    let start = network.now
    while network.results.isEmpty, network.connects.count < 2 {
      network.bandwidth = stalls && network.now >= start + 4000 ? 0 : 10_000
      _ = network.step()
      network.exchange()
      network.now += 100
    }
    if stalls { return #expect((4000...6500).contains(network.now - start) && network.connects.count == 2) }
    #expect(network.connects.count == 1 && network.node.longValues == [value] && network.now - start > 10_000)
  }

  @Test("a timeout restarts while a large value is sent, but allows no retry after that", arguments: [false, true])
  func slowUpload(breaks: Bool) throws {
    var network = TestNetwork()
    let value = [UInt8](repeating: 7, count: 1 << 20)
    network.core.submit(
      try ClientOperation(.put, map: [], key: [1], value: value), 1, deadline: network.now + 1000, now: network.now)
    let start = network.now
    network.bandwidth = 10_000
    while network.results.isEmpty, network.now < start + 60_000 {
      if breaks, network.now == start + 4000 { network.breakConnection() }
      _ = network.step()
      network.exchange()
      network.now += 100
    }
    let isSuccess = (try? network.results[1]?.get()) != nil
    #expect(isSuccess != breaks)
    #expect((breaks ? 4000...5100 : 10_000...12_000).contains(network.now - start))
  }

  @Test("a shrinking send queue keeps a connection and its operation alive", arguments: [false, true])
  func slowSendQueue(stalls: Bool) throws {
    var network = TestNetwork()
    let value = [UInt8](repeating: 7, count: 200_000)
    network.core.submit(nil, 2, deadline: network.now + 1000, now: network.now)
    network.run()
    network.core.submit(
      try ClientOperation(.put, map: [], key: [1], value: value), 1, deadline: network.now + 1000, now: network.now)
    let start = network.now
    network.sendQueue = value.count
    while network.results[1] == nil, network.now < start + 60_000 {
      if !stalls || network.now < start + 3000 { network.sendQueue = max(0, network.sendQueue - 2000) }
      _ = network.step()
      network.exchange(isAnswering: false)
      network.now += 100
    }
    // No reply ever arrives, so the operation fails one timeout after the last progress.
    #expect((stalls ? 3800...4200 : 10_800...11_200).contains(network.now - start))
  }

  @Test("a name may take long to look up, and keeps the client from no other node", arguments: [false, true])
  func slowNames(hasAddress: Bool) {
    let names = ["a", "b", "c", "d", "e"]
    var network = TestNetwork(names + (hasAddress ? ["f"] : []))
    network.names = Set(names)
    network.core.submit(increment(once: "a"), 1, deadline: network.now + 10_000, now: network.now)
    for _ in 0..<50 {
      _ = network.step()
      network.exchange()
      network.now += 100
    }
    #expect(network.store.executed == (hasAddress ? 1 : 0))
    #expect(Set(network.connects).count == network.connects.count)
    network.resolve()
    network.run()
    #expect(network.store.executed == 1)
  }

  @Test("an answer with a damaged length holds nothing up, whether others follow it or not", arguments: [false, true])
  func damagedLength(isBusy: Bool) {
    var network = TestNetwork()
    func ask(_ number: Int) {
      network.core.submit(
        increment(once: "\(number)"), UInt64(number), deadline: network.now + 60_000, now: network.now)
    }
    ask(1)
    network.run()
    let (first, start) = (network.link, network.now)
    network.damagesLength = true
    var count = 2
    ask(count)
    while network.now < start + 10_000 {
      _ = network.step()
      guard network.link == first else { break }
      network.exchange()
      network.now += 20
      guard isBusy else { continue }
      count += 1
      ask(count)
    }
    #expect(network.now - start <= 1000)
    network.run()
    #expect(network.store.executed == count && network.results.count == count)
  }

  @Test("a node that can't execute a write now is asked again, with delays")
  func putsOff() {
    var network = TestNetwork()
    network.core.submit(increment(once: "a"), 1, deadline: network.now + 60_000, now: network.now)
    _ = network.step()
    network.exchange()
    network.store.status = 503
    for _ in 0..<1000 {
      _ = network.step()
      network.exchange()
      network.now += 5
    }
    let requests = network.links.values.reduce(0) { $0 + $1.node.requests }
    #expect(network.events.contains(.repeated(count: 1, reason: "The node says 503.")))
    #expect((5...20).contains(requests), "\(requests)")
    network.store.status = nil
    network.run()
    #expect(network.store.executed == 1)
  }

  @Test("what a node can't execute is brought to another one")
  func goesElsewhere() {
    var network = TestNetwork()
    network.core.submit(increment(once: "a"), 1, deadline: network.now + 60_000, now: network.now)
    _ = network.step()
    network.node.status = 503
    network.run()
    #expect(network.store.executed == 1 && network.now < 2000)
  }

  @Test("operations beyond what a connection takes wait, and all are answered")
  func backPressure() {
    var network = TestNetwork()
    for tag in 1...10_000 {
      network.core.submit(increment(once: "\(tag)"), UInt64(tag), deadline: network.now + 1000, now: network.now)
    }
    _ = network.step()
    network.exchange()
    _ = network.step()
    var bytes = 0
    network.core.send(network.link!) {
      bytes = $0.count
      return 0
    }
    #expect(bytes < 5000 * 100)
    network.run()
    #expect(network.store.executed == 10_000)
  }

  @Test("a cancelled operation ends at once, and isn't sent if it wasn't yet")
  func cancels() {
    var network = TestNetwork()
    network.core.submit(increment(once: "a"), 1, deadline: network.now + 1000, now: network.now)
    network.core.cancel(1)
    _ = network.step()
    #expect(network.results[1] == .failure(.cancelled))
    network.core.submit(increment(once: "b"), 2, deadline: network.now + 1000, now: network.now)
    network.run()
    #expect(network.store.executed == 1)
  }
}
