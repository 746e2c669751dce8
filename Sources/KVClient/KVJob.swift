import KVClientCore
import Wire

/// A message that a worker has taken from a ``KVQueue``.
///
/// Its methods throw a refusal (409) once the message was taken again or has become a dead letter.
public struct KVJob<Message: Codable & Sendable>: Sendable {
  let queue: KVQueue<Message>
  let message: QueuePage.Message

  /// Its position in the log.
  public var position: Int { message.position }
  /// The number of this delivery, from 1.
  public var attempt: Int { message.attempt }
  /// The message. It is decoded here, so that a `DecodingError` does not affect the other jobs of a take.
  public var value: Message { get throws { try message.decode(for: queue.log) } }

  /// Acknowledges the message, so that it is not delivered again.
  public func done() async throws { try await queue.call(.updateMessages, ["done": message.ticket]) }

  /// Gives the message back. It can be taken again after the delay.
  public func retry(delay: Duration = .zero) async throws {
    try await queue.call(.updateMessages, ["retry": message.ticket, "delay": delay > .zero ? delay.parameter : nil])
  }

  /// Holds the message for this long from now on; nil for the group's timeout.
  public func touch(ttl: Duration? = nil) async throws {
    try await queue.call(.updateMessages, ["touch": message.ticket, "ttl": ttl?.parameter])
  }
}

/// A message that has used up its attempts.
public struct KVDeadLetter<Message: Codable & Sendable>: Sendable {
  let log: KVLog<Message>
  let message: QueuePage.Message

  /// Its position in the log.
  public var position: Int { message.position }
  /// The number of its last delivery.
  public var attempt: Int { message.attempt }
  /// The message, or a `DecodingError`.
  public var value: Message { get throws { try message.decode(for: log) } }
}

/// The settings and figures of a ``KVQueue``.
public struct KVQueueStatus: Hashable, Sendable {
  /// How long a worker holds a message.
  public let timeout: Duration
  /// Deliveries after which a message becomes a dead letter.
  public let attempts: Int
  /// Whether the log deletes the messages that all its groups have finished.
  public let trim: Bool
  /// Messages that are neither finished nor dead.
  public let backlog: Int
  /// Those of the backlog that a worker holds or has given back.
  public let taken: Int
  /// The age of the oldest message in the backlog.
  public let age: Duration
  /// The number of dead letters.
  public let dead: Int

  private struct Document: Decodable {
    let timeout: String
    let trim: Bool
    let attempts, backlog, taken, age, dead: Int

    enum CodingKeys: String, CodingKey {
      case timeout, trim, attempts, backlog, taken, dead
      case age = "age_ms"
    }
  }

  init(json: [UInt8]) throws {
    let document: Document = try KVCoding.json(json, as: Document.self)
    timeout = .milliseconds(Text.parseDuration(Array(document.timeout.utf8), document.timeout.utf8.count) ?? 0)
    (attempts, trim, age) = (document.attempts, document.trim, .milliseconds(document.age))
    (backlog, taken, dead) = (document.backlog, document.taken, document.dead)
  }
}

/// Taken messages or dead letters, as a node sends them.
struct QueuePage {
  struct Message {
    let position: Int
    let attempt: Int
    let ticket: String
    private var bytes: [UInt8] = []

    init(_ object: JSONValue) {
      (position, attempt) = (Int(object["position"]?.integer ?? 0), Int(object["attempt"]?.integer ?? 0))
      var text: [UInt8] = []
      _ = object["ticket"]?.string(into: &text)
      ticket = String(decoding: text, as: UTF8.self)
      guard let value: JSONValue = object["value"] else { return }
      let isEncoded: Bool = object["base64"] != nil
      let isJSON: Bool = !isEncoded && object["type"]?.isString("application/json") == true
      if isJSON || !value.string(into: &bytes) { bytes = Array(value.bytes) }
      guard isEncoded, !bytes.isEmpty else { return }
      let count: Int? = bytes.withUnsafeMutableBufferPointer { Base64.decode($0.baseAddress!, $0.count) }
      bytes.removeSubrange((count ?? 0)...)
    }

    func decode<Value>(for log: KVLog<Value>) throws -> Value {
      try ValueDecoder(coder: log.client.coder, name: log.name, isLog: true).decode(bytes, key: "\(position)")
    }
  }

  private(set) var messages: [Message] = []
  /// Where the dead letters continue.
  private(set) var next: Int64?

  init(_ reply: ClientAnswer) throws {
    try reply.bytes.withUnsafeBytes { bytes in
      guard !reply.isFailure, let page: JSONValue = try? JSONValue(validating: bytes) else {
        throw KVError.refused(status: reply.status, reason: reply.sentence)
      }
      var elements = page["messages"]?.elements()
      while let element: JSONValue = elements?.next() { messages.append(Message(element)) }
      next = page["next"]?.integer
    }
  }
}

extension JSONValue {
  fileprivate subscript(name: StaticString) -> JSONValue? {
    var members = members()
    while let member: JSONMember = members.next() {
      if member.name.isString(name) { return member.value }
    }
    return nil
  }
}
