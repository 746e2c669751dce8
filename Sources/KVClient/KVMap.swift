import KVClientCore
import Wire

/// A map of the cluster: keys are text, values have one type. Make one with ``KVClient/map(_:of:)``; it costs nothing.
///
/// A write that returns has happened, and a majority of the copies hold it. Repetitions after a lost answer don't count
/// twice.
public struct KVMap<Value: Codable & Sendable>: Sendable {
  let client: KVClient
  /// The map's name.
  public let name: String
  /// The name as it is sent: nothing for the map `default`.
  let map: [UInt8]
  var decoder: ValueDecoder

  init(client: KVClient, name: String) {
    self.client = client
    self.name = name
    map = name == "default" ? [] : Array(name.utf8)
    decoder = ValueDecoder(coder: client.coder, name: name)
  }

  /// The value of a key; nil if there is none.
  public subscript(key: String) -> Value? {
    get async throws {
      let answer = try await client.call(.get, map: map, key: key, terms: ClientTerms())
      guard answer.status != 404, answer.revision != nil else { return nil }
      return try decoder.decode(answer.bytes, key: key) as Value
    }
  }

  /// The value of a key with its revision; nil if there is none.
  public func get(_ key: String, read level: KVReadLevel = .local) async throws -> KVEntry<Value>? {
    let answer = try await client.call(.get, map: map, key: key, terms: terms(reading: level))
    guard answer.status != 404, let revision = answer.revision else { return nil }
    return KVEntry(value: try decoder.decode(answer.bytes, key: key) as Value, revision: KVRevision(revision))
  }

  /// Gives a key a value.
  ///
  /// - Parameters:
  ///   - key: needn't exist.
  ///   - value: replaces the one that it has.
  ///   - condition: what must be true of the key; else the error's `isConflict` is true.
  ///   - concern: how many copies must hold it before this returns.
  ///   - ttl: how long the value lives; nil for as long as the map's settings say, and `.never` for no expiry.
  @discardableResult
  public func update(
    _ key: String, to value: Value, if condition: KVCondition? = nil, concern: KVConcern = .majority,
    ttl: Duration? = nil
  ) async throws -> KVRevision {
    let (bytes, contentType) = try KVCoding.encode(value, client.coder)
    var terms = terms(condition, concern)
    terms.contentType = contentType
    terms.setTimeToLive(ttl)
    return try await write(.put, key, bytes, terms)
  }

  /// Removes a key. Returns whether it had a value.
  @discardableResult
  public func remove(
    _ key: String, if condition: KVCondition? = nil, concern: KVConcern = .majority
  ) async throws -> Bool {
    try await client.call(.delete, map: map, key: key, terms: terms(condition, concern)).status != 404
  }

  /// Gives a key another value, and returns the one that it had; nil if it had none. Nobody sees one between the two.
  ///
  /// The old value can have up to 1 MiB. From 4 KiB on, nodes don't keep it for a retry, so a lost reply causes
  /// ``KVError/unknownOutcome(reason:)``. If it can't be decoded, the new value has been stored nevertheless.
  @discardableResult
  public func exchange(
    _ key: String, for value: Value, if condition: KVCondition? = nil, concern: KVConcern = .majority,
    ttl: Duration? = nil
  ) async throws -> Value? {
    let (bytes, contentType) = try KVCoding.encode(value, client.coder)
    var terms = terms(condition, concern)
    terms.contentType = contentType
    terms.bounds = FrameBounds(returnsOld: true)
    terms.setTimeToLive(ttl)
    let answer = try await client.callWithLargeResult(.put, map: map, key: key, value: bytes, terms: terms)
    return answer.status == 200 ? try decoder.decode(answer.bytes, key: key) as Value : nil
  }

  /// Removes a key and returns the value that it had; nil if it had none. Of several callers only one gets it.
  ///
  /// - Throws: `DecodingError` if the value has another type. The key is then left unchanged.
  @discardableResult
  public func take(
    _ key: String, if condition: KVCondition? = nil, concern: KVConcern = .majority
  ) async throws -> Value? {
    if KVCoding.isRaw(Value.self) {
      do { return try await removeReturningValue(key, condition, concern) } catch KVError.Code.tooLarge {}
    }
    // Read first, and remove only that revision. So the value is decoded, and nodes need not keep it for a retry.
    let deadline = Driver.now() + client.timeout
    var entry = try await get(key, read: .linearizable)
    while condition?.isMet(by: entry?.revision) != false {
      guard let revision = entry?.revision else { return nil }
      do {
        return try await remove(key, if: .revision(revision), concern: concern) ? entry?.value : nil
      } catch let error as KVError where error.isConflict {
        entry = try await get(key, read: .linearizable)
        // If the revision is the same, the conflict came from the map's check.
        guard entry?.revision != revision else { throw error }
        guard Driver.now() < deadline else { throw KVError.unavailable(reason: "The key kept changing.") }
      }
    }
    throw KVError(.conditionFailed, reason: "The key does not meet the condition.")
  }

  private func removeReturningValue(
    _ key: String, _ condition: KVCondition?, _ concern: KVConcern
  ) async throws -> Value? {
    var terms = terms(condition, concern)
    terms.bounds = FrameBounds(returnsOld: true)
    let answer = try await client.call(.delete, map: map, key: key, terms: terms)
    return answer.status == 404 ? nil : try decoder.decode(answer.bytes, key: key) as Value
  }

  // MARK: - Times to live

  /// Lets a value live this long from now on. Its revision stays. Returns whether there is one.
  @discardableResult
  public func touch(_ key: String, ttl: Duration) async throws -> Bool {
    var terms: ClientTerms = terms(nil, .majority)
    terms.timeToLive = timeToLive(ttl)
    return try await client.call(.touch, map: map, key: key, terms: terms).status != 404
  }

  /// The value of a key with its revision, which lives this long from now on; nil if there is none.
  public func get(_ key: String, touch ttl: Duration) async throws -> KVEntry<Value>? {
    let answer = try await read(key, touch: ttl)
    guard answer.status != 404, let revision = answer.revision else { return nil }
    return KVEntry(value: try decoder.decode(answer.bytes, key: key) as Value, revision: KVRevision(revision))
  }

  private func read(_ key: String, touch ttl: Duration) async throws -> ClientAnswer {
    var terms: ClientTerms = terms(nil, .majority)
    (terms.timeToLive, terms.bounds) = (timeToLive(ttl), FrameBounds(returnsOld: true))
    do {
      return try await client.callWithLargeResult(.touch, map: map, key: key, value: [], terms: terms)
    } catch let error as KVError where error.codeName == ClientErrorCode.upgradeRequired.name {
      // Nodes before 0.5.0 would keep a copy of the value for each idempotency key.
      terms.once = nil
      return try await client.call(.touch, map: map, key: key, terms: terms)
    }
  }

  /// Milliseconds from 1 on.
  func timeToLive(_ duration: Duration) -> UInt64 { UInt64(max(1, duration.milliseconds)) }

  // MARK: - Counting

  /// Adds to a number, which begins at 0, and returns the sum.
  ///
  /// - Parameters:
  ///   - key: needn't exist.
  ///   - pointer: of a number in a JSON value, as in `/items/tea`; nil if the value is the number.
  ///   - number: what to add; it can be negative.
  ///   - minimum: a sum below is refused (409), and the number stays.
  ///   - maximum: the same of a sum above.
  ///   - ttl: how long a number lives that begins here. One that exists keeps its time: so `increment("ada", max: 100,
  ///     ttl: .seconds(60))` permits a hundred requests a minute.
  ///   - concern: how many copies must hold the sum before this returns.
  @discardableResult
  public func increment(
    _ key: String, at pointer: String? = nil, by number: Int = 1, min minimum: Int? = nil, max maximum: Int? = nil,
    ttl: Duration? = nil, concern: KVConcern = .majority
  ) async throws -> Int {
    var terms = terms(nil, concern)
    terms.pointer = pointer.map { Array($0.utf8) }
    if minimum != nil || maximum != nil || ttl != nil {
      terms.bounds = FrameBounds(
        least: minimum.map(Int64.init) ?? .min, most: maximum.map(Int64.init) ?? .max, keepsExpiry: ttl != nil)
    }
    terms.setTimeToLive(ttl)
    let bytes = withUnsafeBytes(of: Int64(number).littleEndian) { [UInt8]($0) }
    let answer = try await client.call(.increment, map: map, key: key, value: bytes, terms: terms)
    guard let sum = Int(String(decoding: answer.bytes, as: UTF8.self)) else { throw KVError(unusable: answer) }
    return sum
  }

  // MARK: - Terms

  func write(
    _ operation: FrameOperation, _ key: String, _ value: [UInt8], _ terms: ClientTerms
  ) async throws -> KVRevision {
    let answer = try await client.call(operation, map: map, key: key, value: value, terms: terms)
    guard answer.status != 404, let revision = answer.revision else { throw KVError(unusable: answer) }
    return KVRevision(revision)
  }

  func unexpected(_ answer: ClientAnswer) -> KVError {
    .refused(status: answer.status, reason: answer.sentence)
  }

  func terms(reading level: KVReadLevel) -> ClientTerms {
    var terms = ClientTerms()
    if level != .local { terms.concern = FrameConcern(read: level.level) }
    return terms
  }

  func terms(_ condition: KVCondition?, _ concern: KVConcern) -> ClientTerms {
    var terms = ClientTerms()
    terms.revision = condition?.revision
    terms.once = client.retryKey()
    if concern != .majority { terms.concern = concern.frameConcern }
    return terms
  }
}

/// A value with its revision.
public struct KVEntry<Value: Sendable>: Sendable {
  /// The value.
  public let value: Value
  /// Its revision. Pass it as a condition to change the key only if nobody else has.
  public let revision: KVRevision
}

extension KVEntry: Equatable where Value: Equatable {}
