import KVClientCore
import Testing
import Wire

/// Requests for workers that the node rejects.
@Suite struct WorkerTimeoutTests {
  @Test(
    "retries of a request get the remaining time, and end with its timeout", arguments: [nil, FrameRange(count: 1)])
  func retries(range: FrameRange?) throws {
    var network = TestNetwork(["10.0.0.1:3100"])
    network.store.ring = testRing(1...1)
    network.store.status = 503
    var terms = ClientTerms()
    terms.pointer = Array("type".utf8)
    terms.once = .ordinary(1, 1)
    terms.concern = FrameConcern(timeout: 2000)
    terms.range = range
    let start = network.now
    network.core.submit(
      try ClientOperation(.send, map: [], key: "k", terms: terms), 1, deadline: start + 9000, now: start)
    network.run()
    let timeouts = network.store.timeouts
    #expect(timeouts.count > 3 && zip(timeouts, timeouts.dropFirst()).allSatisfy { $0 > $1 })
    #expect((2000...2010).contains(network.now - start))
    guard case .failure(.unavailable) = network.results[1] else {
      Issue.record("The request should have failed as not applied.")
      return
    }
  }
}
