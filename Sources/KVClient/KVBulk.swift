import KVClientCore
import Wire

/// Some keys of a bulk write weren't written for certain. All others were.
public struct KVPartialError: Error, Equatable, Sendable {
  /// By key, why not. With ``KVError/unknownOutcome(reason:)`` it may have been written, or still be.
  public let errors: [String: KVError]
}

extension KVPartialError: CustomStringConvertible {
  /// How many keys there are, and what happened to one of them.
  public var description: String {
    let first = errors.min { $0.key < $1.key }
    return "\(errors.count) of the keys failed, such as \"\(first?.key ?? "")\". \(first?.value.description ?? "")"
  }
}

// Many keys at once, each of which stands for itself. For all or nothing, see `batch`.
extension KVMap {
  /// The values of several keys, by key. Those without a value aren't in it.
  ///
  /// That takes much less time than to ask for one after the other, or in tasks of their own.
  public func get(_ keys: [String], read level: KVReadLevel = .local) async throws -> [String: Value] {
    KVCoding.dictionary(keys, try await values(for: keys, read: level))
  }

  /// The values of several keys, in their order: nil for those without one.
  ///
  /// That is the quickest way to read, since no dictionary is made.
  public func values(for keys: [String], read level: KVReadLevel = .local) async throws -> [Value?] {
    try check(keys)
    var values: [Value?] = []
    for start in stride(from: 0, to: keys.count, by: ClientOperations.maximumCount) {
      let results = try await callAll(.get, part(of: keys, from: start), terms: terms(reading: level))
      let others = try results.others.mapValues { try client.check($0) }
      let found = try KVCoding.decode(results, others, as: Value.self, decoder) { keys[start + $0] }
      if start == 0 { values = found } else { values += found }
    }
    return values
  }

  /// Gives several keys their values. If some are refused, the others are still written. After a timeout, the keys that
  /// were not sent yet fail as unavailable.
  ///
  /// - Parameters:
  ///   - values: by key.
  ///   - concern: how many nodes have each of them before this returns.
  ///   - ttl: how long the values live; nil for as long as the map's settings say, and `.never` for no expiry.
  /// - Throws: ``KVPartialError`` with what happened to each key that wasn't written for certain.
  public func update(
    _ values: [String: Value], concern: KVConcern = .majority, ttl: Duration? = nil
  ) async throws {
    let (keys, encoded, contentType) = try KVCoding.encode(values, client.coder)
    var terms = ClientTerms()
    terms.contentType = contentType
    terms.setTimeToLive(ttl)
    _ = try await writeAll(.put, keys, encoded, terms, concern)
  }

  /// Removes several keys. Returns how many of them had a value. Failures are handled as for a bulk update.
  ///
  /// - Throws: ``KVPartialError`` with what happened to each key that wasn't removed for certain.
  @discardableResult
  public func remove(_ keys: [String], concern: KVConcern = .majority) async throws -> Int {
    try await writeAll(.delete, keys, [], ClientTerms(), concern)
  }

  /// Writes all keys in parts, until one of them times out. Returns how many there were.
  private func writeAll(
    _ operation: FrameOperation, _ keys: [String], _ values: [[UInt8]], _ terms: ClientTerms, _ concern: KVConcern
  ) async throws -> Int {
    try check(keys, values)
    var terms = terms
    terms.once = client.retryKey()
    if concern != .majority { terms.concern = concern.frameConcern }
    var (count, errors): (Int, [String: KVError]) = (0, [:])
    for start in stride(from: 0, to: keys.count, by: ClientOperations.maximumCount) {
      let part = part(of: keys, from: start)
      let results = try await callAll(operation, part, self.part(of: values, from: start), terms: terms)
      count += part.count - results.missing - results.others.count
      var hasTimedOut: Bool = false
      for (place, result) in results.others {
        do {
          if try client.check(result).status != 404 { count += 1 }
        } catch let error as KVError {
          errors[part[place]] = error
          // Without an idempotency key, a write fails at once when its response is lost.
          if case .unknownOutcome = error, terms.once != nil { hasTimedOut = true }
          if case .unavailable = error { hasTimedOut = true }
        }
      }
      guard hasTimedOut else { continue }
      for key in keys[(start + part.count)...] where errors[key] == nil {
        errors[key] = .unavailable(reason: "Not sent, because the writes of earlier keys timed out.")
      }
      break
    }
    guard errors.isEmpty else { throw KVPartialError(errors: errors) }
    return count
  }

  /// What one bundle has of them: all, if they aren't many.
  private func part<Element>(of all: [Element], from start: Int) -> [Element] {
    let end = min(start + ClientOperations.maximumCount, all.count)
    return start == 0 && end == all.count ? all : Array(all[min(start, end)..<end])
  }

  /// All before the first is sent.
  private func check(_ keys: [String], _ values: [[UInt8]] = []) throws {
    do throws(ClientFailure) { try ClientOperations.check(keys: keys, values: values) } catch { throw error.error }
  }

  private func callAll(
    _ operation: FrameOperation, _ keys: [String], _ values: [[UInt8]] = [], terms: ClientTerms
  ) async throws -> ClientResults {
    let operations: ClientOperations
    do throws(ClientFailure) {
      operations = try ClientOperations(operation, map: map, keys: keys, values: values, terms: terms)
    } catch {
      throw error.error
    }
    return await client.callAll(operations)
  }
}
