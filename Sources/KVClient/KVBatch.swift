import KVClientCore
import Wire

/// One operation of an atomic batch: see ``KVMap/batch(_:concern:)``.
public struct KVStep<Value: Codable & Sendable>: Sendable {
  let make: @Sendable (any KVCoder) throws -> ClientStep

  /// Reads a key.
  public static func get(_ key: String) -> KVStep { KVStep(.get, key) }

  /// Gives a key a value.
  public static func update(
    _ key: String, to value: Value, if condition: KVCondition? = nil, ttl: Duration? = nil
  ) -> KVStep {
    KVStep { coder in
      let (bytes, contentType) = try KVCoding.encode(value, coder)
      var step = ClientStep(.put, key, condition)
      step.value = bytes
      step.terms.contentType = contentType
      step.terms.setTimeToLive(ttl)
      return step
    }
  }

  /// Removes a key.
  public static func remove(_ key: String, if condition: KVCondition? = nil) -> KVStep {
    KVStep(.delete, key, condition)
  }

  /// Adds to a number. A sum out of bounds lets the whole batch fail.
  public static func increment(
    _ key: String, by number: Int = 1, min minimum: Int? = nil, max maximum: Int? = nil
  ) -> KVStep {
    KVStep { _ in
      var step = ClientStep(.increment, key, nil)
      step.value = withUnsafeBytes(of: Int64(number).littleEndian) { [UInt8]($0) }
      if minimum != nil || maximum != nil {
        step.terms.bounds = FrameBounds(
          least: minimum.map(Int64.init) ?? .min, most: maximum.map(Int64.init) ?? .max)
      }
      return step
    }
  }

  private init(_ operation: FrameOperation, _ key: String, _ condition: KVCondition? = nil) {
    self.init { _ in ClientStep(operation, key, condition) }
  }

  private init(_ make: @escaping @Sendable (any KVCoder) throws -> ClientStep) { self.make = make }
}

/// What a step consists of.
struct ClientStep {
  let operation: FrameOperation
  let key: [UInt8]
  var value: [UInt8] = []
  var terms = ClientTerms()

  init(_ operation: FrameOperation, _ key: String, _ condition: KVCondition?) {
    self.operation = operation
    self.key = Array(key.utf8)
    terms.revision = condition?.revision
  }
}

/// What a step of an atomic batch has come to.
public struct KVResult<Value: Sendable>: Sendable {
  /// The revision that the key has now; nil if it has no value.
  public let revision: KVRevision?
  /// What was read, or the sum of an increment; nil if there is none, and of any other write.
  public let value: Value?
  /// Why `value` is nil although there is one. A batch that writes has been applied, so it does not throw this error.
  public let decodingError: (any Error)?
}

extension KVMap {
  /// Executes several operations, or none of them: nobody sees a part, and no failover leaves one. If one can't be
  /// done, the error says which and why. With `get` alone it reads keys as they were at one moment.
  ///
  /// The map must have the mode `atomic`: `PUT /v1/maps/bank` with `{"mode":"atomic"}`, once. What a batch
  /// writes takes at most 32 KiB, and its results 1 MiB. If it writes and they exceed 4 KiB, nodes don't keep them
  /// for a retry, so a lost reply causes ``KVError/unknownOutcome(reason:)``.
  public func batch(
    _ steps: [KVStep<Value>], concern: KVConcern = .majority
  ) async throws -> [KVResult<Value>] {
    guard !steps.isEmpty else { return [] }
    let steps = try steps.map { try $0.make(client.coder) }
    let body = try steps.flatMap { step -> [UInt8] in
      do throws(ClientFailure) {
        return try ClientOperation(step.operation, map: [], key: step.key, value: step.value, terms: step.terms).bytes
      } catch {
        throw error.error
      }
    }
    var terms: ClientTerms = terms(nil, concern)
    if steps.allSatisfy({ $0.operation == .get }) { (terms.isReadOnly, terms.once) = (true, nil) }
    let answer = try await client.callWithLargeResult(.batch, map: map, key: "-", value: body, terms: terms)
    guard let results = try? KVCoding.json(answer.bytes, as: [BatchResult].self), results.count == steps.count else {
      throw KVError(unusable: answer)
    }
    return try zip(steps, results).map { step, result in
      let (key, revision) = (String(decoding: step.key, as: UTF8.self), result.etag.flatMap { KVRevision($0) })
      do {
        let value: Value? = try result.bytes.map { try decoder.decode($0, key: key) as Value }
        return KVResult(revision: revision, value: value, decodingError: nil)
      } catch  where !terms.isReadOnly {
        return KVResult(revision: revision, value: nil, decodingError: error)
      }
    }
  }
}

/// A result as the nodes write it.
struct BatchResult: Decodable {
  let etag: String?
  let value: String?
  let base64: Bool?

  var bytes: [UInt8]? {
    guard var bytes: [UInt8] = value.map({ Array($0.utf8) }) else { return nil }
    guard base64 == true else { return bytes }
    let count: Int? = bytes.withUnsafeMutableBufferPointer { Base64.decode($0.baseAddress!, $0.count) }
    return Array(bytes.prefix(count ?? 0))
  }
}
