import KVClientCore
import Testing
import Wire

/// Session keys, and writes without any key.
@Suite struct WriteSessionTests {
  /// Writes distinct keys in bundles of 1,000.
  private func write(_ bundles: ClosedRange<UInt64>, _ network: inout TestNetwork) throws {
    var terms: ClientTerms = ClientTerms()
    terms.once = .session
    for number in bundles {
      let keys: [String] = (0..<1000).map { "\(number)-\($0)" }
      let operations: ClientOperations = try ClientOperations(.increment, map: [], keys: keys, terms: terms)
      network.core.submit(operations, number << ClientCore.bundleBits, deadline: network.now + 1000, now: network.now)
      network.pass(10)
    }
  }

  @Test("connections break at any moment, and no retry is below the floor", arguments: 1...50)
  func countsOnce(seed: UInt64) {
    var random: SplitMix64 = SplitMix64(seed: seed)
    var network: TestNetwork = TestNetwork(seed: seed)
    for tag in 1...300 as ClosedRange<UInt64> {
      network.core.submit(sessionIncrement("k\(tag % 9)"), tag, deadline: network.now + 60_000, now: network.now)
      network.store.status = random.next() % 8 == 0 ? 503 : nil
      _ = network.step()
      let isLost: Bool = random.next() % 8 == 0
      network.exchange(isAnswering: !isLost)
      if isLost { for link in network.links.keys.sorted() { network.breakConnection(link) } }
      network.now += 10
    }
    network.store.status = nil
    network.run()
    #expect(network.store.executed == 300)
    #expect(network.results.values.allSatisfy { (try? $0.get().status) == 200 })
  }

  @Test("a write acknowledges all that have ended, also by timeout or cancellation")
  func acknowledges() throws {
    var network: TestNetwork = TestNetwork(["a"])
    network.core.submit(sessionIncrement("stuck"), 1, deadline: network.now + 500, now: network.now)
    network.core.submit(sessionIncrement("stuck"), 2, deadline: network.now + 60_000, now: network.now)
    try write(1...2, &network)
    #expect(network.store.retained == 2000)
    network.core.cancel(2)
    network.run()
    network.core.submit(sessionIncrement(), 3, deadline: network.now + 500, now: network.now)
    network.run()
    #expect(network.store.executed == 2001 && network.store.retained == 1 && network.store.sessions == 1)
  }

  @Test("one slow write does not make nodes keep the results of all later ones")
  func slowWrite() throws {
    var network: TestNetwork = TestNetwork(["a"])
    network.core.submit(sessionIncrement("stuck"), 1, deadline: network.now + 60_000, now: network.now)
    try write(1...20, &network)
    network.pass(2000)
    #expect(network.results[1] == nil && network.store.executed == 20_000)
    #expect(network.store.retained <= 10_000 && network.store.sessions == 2)
  }

  @Test("a write without a key is retried only if it was certainly not applied", arguments: [429, 503, 504])
  func withoutKey(status: Int) {
    var network: TestNetwork = TestNetwork(["a"])
    network.store.status = status
    network.core.submit(increment(), 1, deadline: network.now + 5000, now: network.now)
    network.pass(500)
    network.store.status = nil
    network.run()
    #expect(network.store.executed == (status == 504 ? 0 : 1))
    #expect((network.results[1] == .failure(.unknown("The node says 504."))) == (status == 504))
  }
}
