import KVClientCore
import Wire

extension KVLog {
  /// A consumer group of this log, as a job queue. Requires version 0.5.0.
  ///
  /// - Parameters:
  ///   - group: its name. Each group gets all messages.
  ///   - sync: whether all its writes wait for the disk, as with ``KVConcern/synced``.
  public func queue(_ group: String, sync: Bool = false) -> KVQueue<Message> {
    KVQueue(log: self, group: group, concern: sync ? .synced : .majority)
  }
}

/// A job queue: each message is delivered at least once, to one worker at a time.
///
/// ```swift
/// for job in try await queue.take(limit: 10, wait: .seconds(30)) {
///   try await send(job.value)
///   try await job.done()
/// }
/// ```
public struct KVQueue<Message: Codable & Sendable>: Sendable {
  let log: KVLog<Message>
  /// The name of the consumer group.
  public let group: String
  let concern: KVConcern

  /// Those that are nil are omitted.
  typealias Parameters = KeyValuePairs<String, String?>
  private struct Count: Decodable { let count: Int }
  private struct Update: Decodable { let stale: [Int] }

  /// Tickets in one request.
  private static var maximumTickets: Int { 256 }
  /// The longest wait of one request, and so the time for which a cancelled take can still get messages.
  private static var pollTime: Duration { .seconds(5) }

  /// Creates the group, or changes its settings. It needs the role `admin`.
  ///
  /// - Parameters:
  ///   - timeout: how long a worker holds a message; nil keeps the setting, which is 30 s at first.
  ///   - attempts: deliveries after which a message is a dead letter; nil keeps the setting, which is 5 at first.
  ///   - trim: whether the log deletes the messages that all its groups have finished.
  ///   - position: where a new group starts: 0 for the oldest message, `Int.max` for the next one that is added.
  public func create(timeout: Duration? = nil, attempts: Int? = nil, trim: Bool = true, from position: Int = 0)
    async throws
  {
    try await call(
      .setGroup,
      ["timeout": timeout?.parameter, "attempts": attempts?.description, "trim": "\(trim)", "from": "\(position)"])
  }

  /// Deletes the group and its dead letters. Returns whether it existed. It needs the role `admin`.
  @discardableResult
  public func delete() async throws -> Bool {
    do { try await call(.setGroup, ["op": "delete"]) } catch KVError.Code.notFound { return false }
    return true
  }

  /// Appends a message to the log, and returns its position.
  @discardableResult
  public func add(_ message: Message) async throws -> Int { try await log.append(message, concern: concern) }

  /// Takes the oldest available messages. Returns none if the wait ends first.
  ///
  /// Messages that arrive for a cancelled call are given back, which costs each an attempt.
  ///
  /// - Parameters:
  ///   - limit: the most messages to take. A call returns at most 256.
  ///   - wait: how long to wait for the first one.
  ///   - ttl: how long they are held; nil for the group's timeout.
  public func take(limit: Int = 1, wait: Duration = .zero, ttl: Duration? = nil) async throws -> [KVJob<Message>] {
    let request: [UInt8] = try lines(["limit": "\(limit)", "ttl": ttl?.parameter])
    let start: ContinuousClock.Instant = .now
    while true {
      let remaining: Duration = wait - start.duration(to: .now)
      let reply: ClientAnswer = try await log.client.waitingCall(
        .takeMessages, map: [], key: log.name, value: request, terms: writeTerms(),
        wait: remaining > .zero ? min(remaining, Self.pollTime) : nil
      ) { for job in try jobs(in: $0) { try await job.retry() } }
      let taken: [KVJob<Message>] = try jobs(in: reply)
      if !taken.isEmpty || remaining <= Self.pollTime { return taken }
    }
  }

  /// Acknowledges jobs of this queue. Returns the positions of those that were no longer held.
  @discardableResult
  public func done(_ jobs: [KVJob<Message>]) async throws -> [Int] {
    guard jobs.allSatisfy({ $0.queue.log.name == log.name && $0.queue.group == group }) else {
      throw KVError(.invalidRequest, reason: "A job belongs to another queue.")
    }
    var stale: [Int] = []
    for start in stride(from: 0, to: jobs.count, by: Self.maximumTickets) {
      let chunk: ArraySlice<KVJob<Message>> = jobs[start...].prefix(Self.maximumTickets)
      let tickets: String = chunk.map(\.message.ticket).joined(separator: ",")
      do {
        stale += try KVCoding.json(await call(.updateMessages, ["done": tickets]).bytes, as: Update.self).stale
      } catch KVError.Code.invalidState {
        stale += chunk.map(\.position)
      }
    }
    return stale
  }

  /// Returns the group's settings and figures.
  public func status() async throws -> KVQueueStatus { try KVQueueStatus(json: await call(.readGroups, [:]).bytes) }

  /// Returns the oldest messages that have used up their attempts.
  public func deadLetters(limit: Int = 100) async throws -> [KVDeadLetter<Message>] {
    var letters: [KVDeadLetter<Message>] = []
    var cursor: Int64? = 0
    while let from: Int64 = cursor, letters.count < limit {
      let page: QueuePage = try QueuePage(
        await call(.readGroups, ["state": "dead", "from": "\(from)", "limit": "\(limit - letters.count)"]))
      letters += page.messages.map { KVDeadLetter(log: log, message: $0) }
      cursor = page.next
    }
    return letters
  }

  /// Gives all dead letters, or the oldest `limit`, their attempts again. Returns their number.
  @discardableResult
  public func requeue(limit: Int = .max) async throws -> Int { try await removeDeadLetters("requeue", limit) }

  /// Deletes all dead letters, or the oldest `limit`. Returns their number.
  ///
  /// - Throws: a refusal (409) while requeued messages wait for a worker.
  @discardableResult
  public func discard(limit: Int = .max) async throws -> Int {
    var total: Int = 0
    while total < limit, case let count = try await removeDeadLetters("discard", limit - total), count > 0 {
      total += count
    }
    return total
  }

  private func removeDeadLetters(_ action: String, _ limit: Int) async throws -> Int {
    try KVCoding.json(await call(.updateMessages, ["op": action, "limit": "\(limit)"]).bytes, as: Count.self).count
  }

  private func jobs(in reply: ClientAnswer) throws -> [KVJob<Message>] {
    try QueuePage(reply).messages.map { KVJob(queue: self, message: $0) }
  }

  @discardableResult
  func call(_ operation: FrameOperation, _ parameters: Parameters) async throws -> ClientAnswer {
    let reply: ClientAnswer = try await log.client.call(
      operation, map: [], key: log.name, value: lines(parameters),
      terms: operation.isWrite ? writeTerms() : ClientTerms())
    guard !reply.isFailure else { throw KVError.refused(status: reply.status, reason: reply.sentence) }
    return reply
  }

  private func lines(_ parameters: Parameters) throws -> [UInt8] {
    guard group.utf8.allSatisfy({ $0 > UInt8(ascii: " ") }) else {
      throw KVError(.invalidRequest, reason: "The group's name contains a space or control character.")
    }
    var text: String = "group=\(group)\n"
    for case (let name, let value?) in parameters { text += "\(name)=\(value)\n" }
    return Array(text.utf8)
  }

  private func writeTerms() -> ClientTerms {
    var terms: ClientTerms = ClientTerms()
    terms.once = log.client.retryKey()
    if concern != .majority { terms.concern = concern.frameConcern }
    return terms
  }
}

extension Duration {
  /// Its text in a request: at least a millisecond.
  var parameter: String { "\(max(1, milliseconds))ms" }
}
