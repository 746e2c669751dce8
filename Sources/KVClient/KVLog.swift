import KVClientCore
import Wire

/// An ordered log of the cluster: messages with positions from 1 on, which all readers see in the same order. Make one
/// with ``KVClient/log(_:of:)``.
public struct KVLog<Message: Codable & Sendable>: Sendable {
  let client: KVClient
  /// The log's name.
  public let name: String

  /// Appends a message and returns its position. It is stored once, also if an answer is lost.
  @discardableResult
  public func append(_ message: Message, concern: KVConcern = .majority) async throws -> Int {
    let (bytes, contentType) = try KVCoding.encode(message, client.coder)
    var terms = ClientTerms()
    terms.contentType = contentType
    terms.once = client.retryKey()
    if concern != .majority { terms.concern = concern.frameConcern }
    let answer = try await client.call(.appendMessage, map: [], key: name, value: bytes, terms: terms)
    guard !answer.isFailure, answer.bytes.count >= 8 else { throw KVError(unusable: answer) }
    return Int(answer.bytes.withUnsafeBytes { UInt64(littleEndian: $0.loadUnaligned(as: UInt64.self)) })
  }

  /// The messages from a position on, and then those that are yet to come.
  ///
  /// - Parameter position: of the first message; 0 for the oldest that the log still has, `Int.max` for the next one
  ///   that is appended. Where older messages are gone, or the log has started again, it continues with the oldest
  ///   that is there: see ``KVMessage/followsGap``.
  public func messages(from position: Int = 0) -> KVMessages<Message> { KVMessages(log: self, position: position) }

  /// The newest messages, oldest first, and then those that are yet to come.
  public func messages(last count: Int) -> KVMessages<Message> {
    KVMessages(log: self, position: 0, tail: UInt64(clamping: count))
  }

  /// The messages from a position on, as with ``messages(from:)``. Unless it `follows` the log, the sequence ends with
  /// the message that was the last one when the loop began.
  public func messages(from position: Int = 0, follows: Bool) -> KVMessages<Message> {
    KVMessages(log: self, position: position, follows: follows)
  }

  /// The newest messages, oldest first. Unless it `follows` the log, the sequence ends with them.
  public func messages(last count: Int, follows: Bool) -> KVMessages<Message> {
    KVMessages(log: self, position: 0, tail: UInt64(clamping: count), follows: follows)
  }
}

/// A message of a log.
public struct KVMessage<Value: Sendable>: Sendable {
  /// Its place in the log. Continue behind it with `messages(from: position + 1)`.
  public let position: Int
  /// What was appended.
  public let value: Value
  /// Whether messages may be missing before this one. The log has dropped them, or it has started again since the last
  /// message: it was removed, restored or lost. Positions may then repeat.
  public internal(set) var followsGap = false
}

extension KVMessage: Equatable where Value: Equatable {
  /// Messages are equal if their positions and values are.
  public static func == (a: KVMessage, b: KVMessage) -> Bool { a.position == b.position && a.value == b.value }
}

/// The messages of a log as a sequence: see ``KVLog/messages(from:)``. Each loop over it begins anew.
public struct KVMessages<Message: Codable & Sendable>: AsyncSequence, Sendable {
  /// A message.
  public typealias Element = KVMessage<Message>

  let log: KVLog<Message>
  let position: Int
  /// If set, it begins so many messages before the end instead.
  var tail: UInt64?
  var follows: Bool = true

  /// Begins to read.
  public func makeAsyncIterator() -> Iterator {
    Iterator(log: log, next: position == .max ? .max : UInt64(Swift.max(0, position)), tail: tail, follows: follows)
  }

  /// Reads one message after the other, in pages of 64 KiB.
  public struct Iterator: AsyncIteratorProtocol {
    let log: KVLog<Message>
    private var position: LogPosition
    private var tail: UInt64?
    private let follows: Bool
    /// Unless it follows the log: the last position to return, and whether the page reaches it.
    private var end: UInt64?
    private var isLastPage: Bool = false
    /// The page's messages, the next one at the end.
    private var page: [LogRecord] = []

    init(log: KVLog<Message>, next: UInt64, tail: UInt64?, follows: Bool) {
      (self.log, self.tail, self.follows) = (log, tail, follows)
      position = LogPosition(next: next)
    }

    /// Waits for the next message. Nil at the end of a log that it does not follow.
    public mutating func next() async throws -> KVMessage<Message>? {
      while page.isEmpty, !isLastPage { try await advance() }
      guard let record = page.popLast() else { return nil }
      let followsGap = position.pass(record)
      let decoder = ValueDecoder(coder: log.client.coder, name: log.name, isLog: true)
      return KVMessage(
        position: Int(truncatingIfNeeded: record.position),
        value: try decoder.decode(record.bytes, key: "\(record.position)"),
        followsGap: followsGap)
    }

    private mutating func advance() async throws {
      if let count: UInt64 = tail {
        let head: MessagePage = try await read(FrameRange(from: UInt64(Int64.max), count: 1, bytes: 1), 0).head
        (position, tail) = (LogPosition(next: Swift.max(head.first, head.last + 1 - Swift.min(head.last, count))), nil)
        end = head.last
      }
      // The first read doesn't wait: it fixes what "now" is, and which log the position is of.
      let wait = position.hasPage && follows ? ClientWatch.patience : 0
      let (head, cluster, records) = try await read(FrameRange(from: position.next, count: 1000, bytes: 64 << 10), wait)
      if let last: LogRecord = position.last, position.mustCompare(records.first, from: cluster) {
        let again: LogRecord? = try await read(FrameRange(from: last.position, count: 1, bytes: 1), 0).records.first
        guard position.compare(again, from: cluster) else { return }
      }
      guard position.accept(head, from: cluster) else { return }
      page = records.reversed()
      guard !follows else { return }
      let last: UInt64 = Swift.min(end ?? .max, head.last)
      page.removeAll { $0.position > last }
      (end, isLastPage) = (last, records.isEmpty || position.next > last)
    }

    private func read(
      _ range: FrameRange, _ wait: UInt32
    ) async throws -> (head: MessagePage, cluster: UniqueID, records: [LogRecord]) {
      var terms = ClientTerms()
      terms.range = range
      // The owner is asked, which knows what a majority has.
      terms.concern = FrameConcern(read: .committed, timeout: wait)
      let operation: ClientOperation
      do throws(ClientFailure) {
        operation = try ClientOperation(.readMessages, map: [], key: Array(log.name.utf8), terms: terms)
      } catch {
        throw error.error
      }
      let pollTime: Duration = .milliseconds(wait)
      let answer = try log.client.check(
        await follows
          ? log.client.resumingCall(operation, wait: pollTime) : log.client.patientCall(operation, wait: pollTime))
      return try answer.bytes.withUnsafeBytes { bytes in
        guard let head = MessagePage(bytes) else {
          throw KVError.refused(status: answer.status, reason: answer.sentence)
        }
        var records: [LogRecord] = []
        var rest = bytes.dropFirst(MessagePage.headCount)
        for _ in 0..<head.count {
          guard let record = try? RecordView(checking: UnsafeRawBufferPointer(rebasing: rest)), record.keyCount == 8
          else { break }
          let position = UInt64(littleEndian: record.key.loadUnaligned(as: UInt64.self)) &- head.base
          records.append(LogRecord(position: position, epoch: record.epoch, bytes: [UInt8](record.value)))
          rest = rest.dropFirst(record.room)
        }
        return (head, answer.cluster, records)
      }
    }
  }
}

extension KVClient {
  /// An ordered log of the cluster, with messages of one type. It begins with the first message.
  ///
  /// `String`, `[UInt8]` and `Data` are stored as they are, any other type as JSON.
  public func log<Message: Codable & Sendable>(_ name: String, of type: Message.Type = Message.self) -> KVLog<Message> {
    KVLog(client: self, name: name)
  }
}
