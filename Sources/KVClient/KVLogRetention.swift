import KVClientCore
import Wire

/// The limits of a log. Its oldest messages are removed when any of them is reached.
public struct KVLogRetention: Hashable, Sendable {
  /// The number of messages; nil for no limit.
  public var messages: Int?
  /// The age of a message; nil for no limit.
  public var age: Duration?
  /// The bytes that the messages take on one node; nil for no limit.
  public var bytes: Int?

  /// Creates limits, which must be positive. Without any, a log keeps all messages.
  public init(messages: Int? = nil, age: Duration? = nil, bytes: Int? = nil) {
    self.messages = messages
    self.age = age
    self.bytes = bytes
  }

  /// The limits as nodes receive them.
  struct Document: Codable, Sendable {
    var messages: Int?
    var age: String?
    var bytes: Int?
  }
}

extension KVLog {
  /// Replaces the log's retention. It needs the role `admin`.
  ///
  /// ```swift
  /// try await orders.configure(KVLogRetention(messages: 1_000_000, age: .seconds(3600)))
  /// ```
  public func configure(_ retention: KVLogRetention) async throws {
    let keep: KVLogRetention.Document = KVLogRetention.Document(
      messages: retention.messages, age: retention.age.map { "\($0.milliseconds)ms" }, bytes: retention.bytes)
    _ = try await set(KVCoding.json(["keep": keep]))
  }

  /// Deletes the log with its retention and its queues. Returns whether it existed. It needs the role `admin`.
  ///
  /// The next message gets position 1.
  @discardableResult
  public func delete() async throws -> Bool { try await set([]).status != 404 }

  private func set(_ body: [UInt8]) async throws -> ClientAnswer {
    var terms: ClientTerms = ClientTerms()
    terms.once = client.retryKey()
    return try await client.call(.setLog, map: [], key: name, value: body, terms: terms)
  }
}
