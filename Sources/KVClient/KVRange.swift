import KVClientCore
import Wire

/// Some keys of a map, in an order. Ranges require nodes of version 0.5.0 or later.
public struct KVRange: Sendable {
  /// A position in the order. Its key need not exist.
  public struct Bound: Sendable, ExpressibleByStringLiteral {
    let bound: ListingTerms.Bound

    /// A key, with its number if the order is ``KVOrder/number``.
    public init(_ key: String, number: Int = 0) {
      bound = ListingTerms.Bound(number: ListingNumber(Int64(number)), key: Array(key.utf8))
    }

    /// The same for a number that need not be an integer.
    public init(_ key: String, number: Double) {
      bound = ListingTerms.Bound(number: ListingNumber(double: number, rest: 0), key: Array(key.utf8))
    }

    /// A key.
    public init(stringLiteral key: String) { self.init(key) }
  }

  /// What the keys begin with.
  public var prefix: String
  /// With a bound, `any` means `key`.
  public var order: KVOrder
  /// Whether the last key or the highest number comes first.
  public var isReversed: Bool
  /// The position that the keys follow, in the direction of the listing.
  public var after: Bound?
  /// The position that they precede.
  public var before: Bound?
  /// The most keys to list. Counts ignore it.
  public var limit: Int?

  /// Creates a range.
  public init(
    prefix: String = "", order: KVOrder = .key, isReversed: Bool = false, after: Bound? = nil, before: Bound? = nil,
    limit: Int? = nil
  ) {
    (self.prefix, self.order, self.isReversed) = (prefix, order, isReversed)
    (self.after, self.before, self.limit) = (after, before, limit)
  }
}

extension KVMap {
  /// The keys of a range. Above the level `local`, it misses no write that was confirmed before it began.
  public func keys(in range: KVRange, read level: KVReadLevel = .local) -> KVKeys {
    KVKeys(reader: ListingReader(client, map, range, read: level, showsValues: false))
  }

  /// The keys of a range with their values.
  public func items(in range: KVRange, read level: KVReadLevel = .local) -> KVItems<Value> {
    KVItems(map: self, reader: ListingReader(client, map, range, read: level, showsValues: true))
  }

  /// The number of keys in a range. With `before`, that is the rank of a key.
  public func count(in range: KVRange = KVRange(), read level: KVReadLevel = .local) async throws -> Int {
    var reader: ListingReader = ListingReader(client, map, range, read: level, showsValues: false)
    return try await reader.count()
  }

  /// Deletes the keys with a prefix, which must not be empty, and returns their number. It is not atomic.
  @discardableResult
  public func removeAll(prefix: String, concern: KVConcern = .majority) async throws -> Int {
    try await deleteKeys("/" + prefix, concern)
  }

  /// Deletes all keys and the settings of the map, and returns the number of keys. It requires the role `admin`.
  @discardableResult
  public func removeMap(concern: KVConcern = .majority) async throws -> Int { try await deleteKeys("*", concern) }

  private func deleteKeys(_ selector: String, _ concern: KVConcern) async throws -> Int {
    // An empty name is more likely an unset variable than a request to delete the default map's keys.
    guard !name.isEmpty else { throw KVError(.invalidRequest, reason: "The map's name is empty.") }
    var terms: ClientTerms = ClientTerms()
    if concern != .majority { terms.concern = concern.frameConcern }
    var (total, next): (Int, String?) = (0, "")
    while let cursor: String = next {
      terms.once = client.retryKey(waits: true)
      let answer: ClientAnswer = try await client.call(
        .deleteKeys, map: map, key: selector, value: Array(cursor.utf8), terms: terms)
      let result: DeletionResult = try KVCoding.json(answer.bytes, as: DeletionResult.self)
      (total, next) = (total + result.deleted, result.next)
    }
    return total
  }
}

private struct DeletionResult: Decodable {
  let deleted: Int
  let next: String?
}
