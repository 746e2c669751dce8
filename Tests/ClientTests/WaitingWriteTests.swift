import KVClientCore
import Testing
import Wire

/// Waiting puts that the node rejects.
@Suite struct WaitingWriteTests {
  private func put(status: Int, message: String? = nil, code: ClientErrorCode? = nil, version: UInt16 = 5) throws -> (
    waits: [UInt64], result: Result<ClientAnswer, ClientFailure>?
  ) {
    var network: TestNetwork = TestNetwork(["10.0.0.1:3100"])
    network.store.ring = testRing(1...1)
    (network.store.status, network.store.message) = (status, message)
    (network.store.code, network.store.version) = (code, version)
    var terms: ClientTerms = ClientTerms()
    (terms.once, terms.revision, terms.timeToLive) = (.ordinary(1, 1), FrameRevision.absent, 1000)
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
    let (waits, result) = try put(status: 503, message: "No.", code: .upgradeRequired)
    #expect(waits.count == 1)
    #expect(result == .failure(.refused(status: 503, "No. [upgrade-required]")))
  }

  @Test("a message is interpreted only if the node sends no codes", arguments: [4, 5] as [UInt16])
  func lapsed(version: UInt16) throws {
    let message: String = "An earlier attempt applied this write."
    let result: Result<ClientAnswer, ClientFailure>? = try put(status: 412, message: message, version: version).result
    if version == 4 { return #expect(result == .failure(.unknown(message + " [lapsed]"))) }
    #expect(try result?.get().status == 412)
    #expect(try put(status: 412, message: "No.", code: .lapsed).result == .failure(.unknown("No. [lapsed]")))
  }

  @Test("a handler's status is not retried", arguments: [429, 503, 504])
  func handlerStatus(status: Int) throws {
    let (waits, result) = try put(status: 1000 + status)
    #expect(waits.count == 1)
    #expect(try result?.get().status == status)
  }
}
