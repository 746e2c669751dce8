import KVClient

extension Checks {
  /// The checks that both a real node and `KVClient.inMemory` must pass. The cluster is empty, the map `bank` is
  /// atomic, and the maps `checked` and `unchecked` have the mode `checked`.
  static func shared(_ kv: KVClient) async throws {
    try await restoreOnce(kv)
    // These wait for timeouts, so they run beside the others.
    async let timeouts: Void = timeouts(kv)
    try await values(kv)
    try await conditions(kv)
    try await parts(kv)
    try await edits(kv)
    try await counters(kv)
    try await timesToLive(kv)
    try await valuesWithoutExpiry(kv)
    try await listings(kv)
    try await batches(kv)
    try await mapSettings(kv)
    try await ranges(kv)
    try await bulk(kv)
    try await bulkErrors(kv)
    try await firstCursor(kv)
    try await changes(kv)
    try await logs(kv)
    try await logAdministration(kv)
    try await queues(kv)
    try await locks(kv)
    try await replicas(kv)
    try await handlers(kv)
    try await replacedWorker(kv)
    try await unawaitedRequests(kv)
    try await oversizedChange(kv)
    try await handlerLimits(kv)
    try await writeChecks(kv)
    try await invalidNames(kv)
    try await sizeLimits(kv)
    try await oldValueLimit(kv)
    try await invalidEdits(kv)
    try await batchRules(kv)
    try await batchLimits(kv)
    try await handlerErrors(kv)
    try await readPositions(kv)
    try await undecodableValues(kv)
    try await concurrentTakes(kv)
    try await dates(kv)
    try await errorCodes(kv)
    try await skipping(kv)
    try await timeouts
    try await staleReplica(kv)
    try await closed(kv)
  }

  private static func restoreOnce(_ kv: KVClient) async throws {
    struct Interrupted: Error {}
    do {
      try await kv.restoreIfNew { _ in throw Interrupted() }
      expect(false)
    } catch is Interrupted {}
    expect(try await kv.restoreIfNew { _ in })
    expect(try await !kv.restoreIfNew { _ in expect(false) })
  }

  private static func closed(_ kv: KVClient) async throws {
    let texts = kv.map("texts", of: String.self)
    kv.close()
    await expectUnavailable { try await texts["word"] }
    await expectUnavailable { try await texts.update("word", to: "") }
    await expectUnavailable { try await texts.send("word", "any", 1, answer: .ack) }
    await expectUnavailable { try await texts.handle("any", of: Int.self) { _ in } }
    await expectUnavailable { try await texts.replica() }
    await expectUnavailable { for try await _ in texts.changes() {} }
    await expectUnavailable { for try await _ in kv.log("orders", of: String.self).messages() {} }
    for await _ in kv.events {}
    do {
      try await texts.update(["a": "", "b": ""])
      expect(false)
    } catch let error as KVPartialError {
      guard case .unavailable? = error.errors["b"] else { return expect(false) }
      expect(error.errors.count == 2)
    }
  }
}
