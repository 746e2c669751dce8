import KVClientCore
import Testing
import Wire

/// Waiting puts that the node rejects.
@Suite struct WaitingWriteTests {
  private func put(status: Int, message: String? = nil) throws -> (
    waits: [UInt64], result: Result<ClientAnswer, ClientFailure>?
  ) {
    var network: TestNetwork = TestNetwork(["10.0.0.1:3100"])
    network.store.ring = testRing(1...1)
    (network.store.status, network.store.message) = (status, message)
    var terms: ClientTerms = ClientTerms()
    (terms.once, terms.revision, terms.timeToLive) = ((1, 1), FrameRevision.absent, 1000)
    (terms.concern, terms.range) = (FrameConcern(timeout: 7), FrameRange(from: 2000))
    let operation: ClientOperation = try ClientOperation(.put, map: [], key: "k", terms: terms)
    #expect(operation.isPatient)
    let start: UInt64 = network.now
    network.core.submit(operation, 1, deadline: start + 4000, now: start)
    network.run()
    return (network.store.waits, network.results[1])
  }

  @Test("retries get the remaining wait, and continue after it")
  func retries() throws {
    let waits: [UInt64] = try put(status: 503).waits
    #expect(waits.count > 3 && waits[0] > 1000 && waits.last == 0)
    #expect(waits == waits.sorted().reversed())
  }

  @Test("a cluster without the feature is not asked again")
  func unsupported() throws {
    let message: String = "Not applied: this feature requires version 0.5.0 or later on all nodes."
    let (waits, result) = try put(status: 503, message: message)
    #expect(waits.count == 1)
    #expect(result == .failure(.refused(status: 503, message)))
  }

  @Test("a handler's status is not retried", arguments: [429, 503, 504])
  func handlerStatus(status: Int) throws {
    let (waits, result) = try put(status: 1000 + status)
    #expect(waits.count == 1)
    #expect(try result?.get().status == status)
  }
}
