import KVClientCore

/// A write that is to be checked: see ``KVMap/check(concurrency:_:)``.
public struct KVWrite<Value: Sendable>: Sendable {
  /// The key that it is about.
  public let key: String
  /// The key's value; nil if it has none.
  public let old: Value?
  /// The value that it would get; nil if it would be removed.
  public let new: Value?
}

extension KVMap {
  /// Checks each write of the map before it is done, until the task is cancelled.
  ///
  /// ```swift
  /// try await users.check { write in
  ///   if write.new?.name.isEmpty == true { throw KVError.refused(status: 422, reason: "A user needs a name.") }
  /// }
  /// ```
  ///
  /// The map needs the mode `checked`. Then nothing is written without a worker that agrees. Values are written as a
  /// whole: by ``update(_:to:if:concern:ttl:)``, ``remove(_:if:concern:)`` and the like. Others are refused (409).
  /// Changes that handlers make aren't checked.
  ///
  /// - Parameters:
  ///   - concurrency: how many writes are checked at the same time, of different keys.
  ///   - check: returns if the write may be done. What it throws reaches the writer: a refusal with its status,
  ///     anything else with 500.
  public func check(
    concurrency: Int = 8, _ check: @escaping @Sendable (KVWrite<Value>) async throws -> Void
  ) async throws {
    let worker = Worker(map: self, type: "write") { job in
      var new: Value?
      if !job.removes {
        do {
          new = try KVCoding.decode(job.body, as: Value.self, client.coder)
        } catch {
          throw KVError.refused(status: 422, reason: "The value does not match the map's value type: \(error)")
        }
      }
      let old = try job.value.map { try KVCoding.decode($0, as: Value.self, client.coder) }
      try await check(KVWrite(key: String(decoding: job.key, as: UTF8.self), old: old, new: new))
      return ClientJob.answer(status: 200, reply: ([], 0))
    }
    try await worker.run(concurrency: concurrency)
  }
}
