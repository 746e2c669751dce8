import KVClientCore
import Testing
import Wire

/// Operations that one caller waits for together.
@Suite struct ClientBundleTests {
  private func tag(_ number: Int) -> ClientConnection.Tag { UInt64(number) << ClientCore.bundleBits }

  private func keys(_ count: Int) -> [String] { (0..<count).map { "k\($0)" } }

  /// Increments that count once each.
  private func increments(_ keys: [String], once: ClientRetryKey? = .session) -> ClientOperations {
    var terms: ClientTerms = ClientTerms()
    terms.once = once
    return try! ClientOperations(.increment, map: [], keys: keys, terms: terms)
  }

  private func submit(
    _ operations: ClientOperations, _ number: Int, _ network: inout TestNetwork, time: UInt64 = 60_000
  ) {
    network.core.submit(operations, tag(number), deadline: network.now + time, now: network.now)
  }

  /// The failures of a bundle, by operation.
  private func failures(_ results: ClientResults?) -> [Int: ClientFailure] {
    results!.others.compactMapValues { if case .failure(let failure) = $0 { failure } else { nil } }
  }

  /// The numbers of a bundle, by operation.
  private func numbers(_ results: ClientResults?) -> [Int: String] {
    var numbers: [Int: String] = [:]
    results!.forEachValue { numbers[$0] = String(decoding: $1, as: UTF8.self) }
    for case (let place, .success(let answer)) in results!.others {
      numbers[place] = String(decoding: answer.bytes, as: UTF8.self)
    }
    return numbers
  }

  @Test("an operation has the same bytes in a bundle and alone")
  func bytes() throws {
    var terms = ClientTerms()
    (terms.contentType, terms.timeToLive, terms.once) = (ContentType.json, 60_000, .session)
    let keys = ["a", "longer/ä", String(repeating: "k", count: 300)]
    let values: [[UInt8]] = [[1, 2, 3], [], [UInt8](repeating: 7, count: 1000)]
    let bundle = try ClientOperations(.put, map: [109], keys: keys, values: values, terms: terms)
    for (place, key) in keys.enumerated() {
      let alone = try ClientOperation(.put, map: [109], key: Array(key.utf8), value: values[place], terms: terms)
      #expect(bundle[place].bytes == alone.bytes && bundle[place].partition == alone.partition)
    }
  }

  @Test("a bundle shares a frame, and has a result for each operation")
  func together() {
    var network = TestNetwork()
    submit(increments(keys(100)), 1, &network)
    network.run()
    #expect(network.node.requests == 1 && network.store.executed == 100)
    #expect(numbers(network.bundles[tag(1)]) == Dictionary(uniqueKeysWithValues: (0..<100).map { ($0, "1") }))
  }

  @Test("a bundle that is longer than a frame takes several, and operations beside it share them")
  func frames() {
    var network = TestNetwork()
    _ = network.step()
    network.node.frameLimit = 4096
    submit(increments(keys(200)), 1, &network)
    network.core.submit(increment(once: "a"), 1, deadline: 5000, now: network.now)
    submit(increments(keys(200)), 2, &network)
    network.run()
    // Each takes 64 bytes.
    #expect(network.node.requests == 8 && network.store.executed == 401)
    #expect(Set(numbers(network.bundles[tag(2)]).values) == ["2"])
  }

  @Test("connections break at any moment, and every operation of a bundle counts once", arguments: 1...100)
  func countsOnce(seed: UInt64) {
    var random = SplitMix64(seed: seed)
    var network = TestNetwork(seed: seed)
    var count = 0
    for number in 1...20 {
      let size = Int.random(in: 1...40, using: &random)
      submit(increments((0..<size).map { "k\($0 % 7)" }), number, &network)
      count += size
      if Int.random(in: 0..<2, using: &random) == 0 { _ = network.step() }
      let isAnswering = Int.random(in: 0..<4, using: &random) > 0
      network.store.status = Int.random(in: 0..<8, using: &random) == 0 ? 503 : nil
      if Int.random(in: 0..<2, using: &random) == 0 || !isAnswering { network.exchange(isAnswering: isAnswering) }
      if !isAnswering || Int.random(in: 0..<8, using: &random) == 0 { network.breakConnection() }
      network.now += UInt64.random(in: 0..<20, using: &random)
    }
    network.store.status = nil
    network.run()
    #expect(network.store.executed == count && network.bundles.count == 20)
    let isComplete = (1...20).allSatisfy { failures(network.bundles[tag($0)]).isEmpty }
    #expect(isComplete)
  }

  @Test("each operation goes to the owner of its key")
  func owners() {
    var network = TestNetwork(["10.0.0.1:3100"])
    network.store.ring = testRing(1...3)
    for number in 1...3 {
      submit(increments(keys(200)), number, &network)
      network.run()
    }
    let passedOn = network.links.values.map(\.node.passedOn)
    submit(increments(keys(200)), 4, &network)
    network.run()
    #expect(network.links.values.map(\.node.passedOn) == passedOn && network.links.count == 3)
    #expect(numbers(network.bundles[tag(4)]).values.allSatisfy { $0 == "4" })
  }

  @Test("what may have been executed is unknown, and what was never sent wasn't done")
  func outcomes() {
    var network = TestNetwork()
    submit(increments(keys(3)), 1, &network, time: 1000)
    _ = network.step()
    network.exchange()
    _ = network.step()
    network.exchange(isAnswering: false)
    network.isReachable = false
    network.now += 400
    submit(increments(["late"]), 2, &network, time: 500)
    network.breakConnection()
    network.run()
    let (first, second) = (failures(network.bundles[tag(1)]), failures(network.bundles[tag(2)]))
    #expect(first.count == 3 && first.values.allSatisfy { if case .unknown = $0 { true } else { false } })
    #expect(second.count == 1 && second.values.allSatisfy { if case .unavailable = $0 { true } else { false } })
  }

  @Test("a closed client says of writes that are on their way that nobody knows")
  func closed() {
    var network = TestNetwork()
    network.core.submit(increment(once: "a"), 1, deadline: 5000, now: network.now)
    _ = network.step()
    network.exchange()
    submit(increments(keys(2)), 1, &network)
    _ = network.step()
    network.exchange(isAnswering: false)
    submit(increments(keys(2)), 2, &network)
    network.core.stop()
    _ = network.step()
    guard case .failure(.unknown) = network.results[1] else { return #expect(Bool(false), "\(network.results)") }
    let (sent, unsent) = (failures(network.bundles[tag(1)]), failures(network.bundles[tag(2)]))
    #expect(sent.count == 2 && sent.values.allSatisfy { if case .unknown = $0 { true } else { false } })
    #expect(unsent.count == 2 && unsent.values.allSatisfy { if case .unavailable = $0 { true } else { false } })
  }

  /// Increments of keys of a kilobyte: far more than a connection has room for.
  private func longIncrements(_ count: Int) -> ClientOperations {
    increments(keys(count).map { $0 + String(repeating: "-", count: 1000) })
  }

  @Test("operations wait for room in their bundle, and follow as soon as there is some")
  func waitsForRoom() {
    var network = TestNetwork()
    submit(longIncrements(1000), 1, &network)
    _ = network.step()
    network.exchange()
    _ = network.step()
    var sent: [UInt8] = []
    for isWhole in [false, true] {
      let isDue = network.core.send(network.link!) {
        if isWhole { sent = [UInt8]($0) }
        return sent.count
      }
      #expect(isDue == isWhole)
    }
    var node = network.node
    let answers = node.receive(sent, &network.store)
    network.node = node
    answers.withUnsafeBytes { network.core.receive(network.link!, $0, now: network.now) }
    network.run()
    #expect(network.store.executed == 1000 && network.bundles[tag(1)]!.others.isEmpty)
  }

  @Test("of a bundle that was sent in part, that part is unknown and the rest wasn't done", arguments: [false, true])
  func sentInPart(isClosed: Bool) {
    var network = TestNetwork()
    submit(longIncrements(1000), 1, &network, time: 100)
    _ = network.step()
    network.exchange()
    _ = network.step()
    network.exchange(isAnswering: false)
    if isClosed { network.core.stop() } else { network.now += 100 }
    _ = network.step()
    let (failures, executed) = (failures(network.bundles[tag(1)]), network.store.executed)
    let unknown = failures.filter { if case .unknown = $0.value { true } else { false } }.keys.sorted()
    #expect(failures.count == 1000 && 1..<1000 ~= executed && unknown == Array(0..<executed))
  }

  @Test("bundles wait for slow connections that break, and every operation counts once", arguments: 1...5)
  func slowConnections(seed: UInt64) {
    var random = SplitMix64(seed: seed)
    var network = TestNetwork(["10.0.0.1:3100"], seed: seed)
    network.store.ring = testRing(1...3)
    network.bandwidth = 100_000
    for number in 1...5 {
      submit(longIncrements(600), number, &network)
      for _ in 0..<Int.random(in: 1...4, using: &random) {
        _ = network.step()
        network.exchange()
      }
      if Bool.random(using: &random) {
        network.breakConnection(network.links.keys.sorted().randomElement(using: &random))
      }
    }
    network.run()
    let isComplete = (1...5).allSatisfy { failures(network.bundles[tag($0)]).isEmpty }
    #expect(isComplete && network.store.executed == 3000)
  }

  @Test("a value that is longer than the node permits is refused, and the others are written")
  func tooLong() throws {
    var network = TestNetwork()
    let values: [[UInt8]] = [[1], [UInt8](repeating: 0, count: (1 << 26) + 1), [3]]
    submit(try ClientOperations(.put, map: [], keys: keys(3), values: values, terms: ClientTerms()), 1, &network)
    network.run()
    let failures = failures(network.bundles[tag(1)])
    #expect(failures == [1: .refused(status: 413, "The value exceeds the node's size limit.")])
  }

  @Test("a cancelled bundle ends at once, and later answers to it are left out")
  func cancels() {
    var network = TestNetwork()
    submit(increments(keys(5)), 1, &network)
    _ = network.step()
    network.exchange()
    _ = network.step()
    network.core.cancel(tag(1))
    _ = network.step()
    #expect(failures(network.bundles[tag(1)]) == Dictionary(uniqueKeysWithValues: (0..<5).map { ($0, .cancelled) }))
    network.exchange()
    submit(increments(keys(5)), 2, &network)
    network.run()
    #expect(network.store.executed == 10)
  }
}
