import KVClientCore
import Wire

/// What a sender waits for.
public struct KVAnswer<Reply>: Sendable {
  enum Level: Sendable { case reply, accepted, nothing }

  let level: Level
  let decode: @Sendable ([UInt8], any KVCoder) throws -> Reply
}

extension KVAnswer where Reply: Decodable & Sendable {
  /// For the worker's reply: the request is done, and the change of the key as safe as any other write.
  public static var reply: KVAnswer { KVAnswer(level: .reply) { try KVCoding.decode($0, as: Reply.self, $1) } }
}

extension KVAnswer where Reply == Void {
  /// Until the key's owner has the request in its memory and knows of a worker. It is lost if that node fails.
  public static var ack: KVAnswer { KVAnswer(level: .accepted) { _, _ in } }
  /// For nothing: nobody hears of a failure, and what isn't sent when the client is closed is lost. While 4,096 such
  /// requests or 4 MiB are under way, the next one waits as with ``ack``.
  public static var none: KVAnswer { KVAnswer(level: .nothing) { _, _ in } }
}

/// A request that a handler serves: see `handle` of ``KVMap``.
public struct KVRequest<Value: Sendable, Body: Sendable>: Sendable {
  /// The key that it is about.
  public let key: String
  /// What was sent.
  public let body: Body
  /// The key's value; nil if it has none. Change it, and the key changes, unless the handler throws. With nil the key
  /// is removed.
  public var value: Value? { didSet { isChanged = true } }
  /// How long the value lives from now on; nil for as long as the map's settings say, if the value is changed.
  public var ttl: Duration? { didSet { isChanged = true } }
  var isChanged = false

  init(key: String, body: Body, value: Value?) {
    (self.key, self.body, self.value) = (key, body, value)
  }
}

extension KVMap {
  /// Has a worker serve a request for a key: see `handle`.
  ///
  /// Requests for one key are served one after the other, each exactly once.
  ///
  /// - Parameters:
  ///   - key: needn't have a value.
  ///   - type: which handler it is for, such as `login`.
  ///   - body: what the handler gets.
  ///   - answer: what to wait for.
  ///   - timeout: how long to wait for a worker to finish it, including retries. If the node doesn't respond at
  ///     all, the call takes half a second longer.
  /// - Throws: ``KVError/refused(status:reason:)`` with what the worker has thrown.
  public func send<Body: Encodable, Reply>(
    _ key: String, _ type: String, _ body: Body, answer: KVAnswer<Reply>, timeout: Duration = .seconds(30)
  ) async throws -> Reply {
    let (bytes, contentType) = try KVCoding.encode(body, client.coder)
    var terms = ClientTerms()
    terms.contentType = contentType
    terms.pointer = Array(type.utf8)
    // A worker applies the request after the node has accepted it, so even an accepted one must not be acknowledged.
    terms.once = client.retryKey(waits: true)
    terms.concern = FrameConcern(timeout: UInt32(clamping: max(1, timeout.milliseconds)))
    if answer.level != .reply { terms.range = FrameRange(count: 1) }
    let operation: ClientOperation
    do throws(ClientFailure) {
      operation = try ClientOperation(.send, map: map, key: Array(key.utf8), value: bytes, terms: terms)
    } catch {
      throw error.error
    }
    if answer.level == .nothing {
      await client.begin(operation, wait: timeout)
      return try answer.decode([], client.coder)
    }
    let result = try client.check(await client.send(operation, timeout: timeout))
    guard !result.isFailure else { throw KVError.refused(status: result.status, reason: result.sentence) }
    return try answer.decode(result.bytes, client.coder)
  }

  /// The same, and waits for the worker's reply.
  public func send<Body: Encodable, Reply: Decodable & Sendable>(
    _ key: String, _ type: String, _ body: Body, timeout: Duration = .seconds(30)
  ) async throws -> Reply {
    try await send(key, type, body, answer: .reply, timeout: timeout)
  }

  /// The same, and waits until the request is done, whatever the worker replies.
  public func send<Body: Encodable>(
    _ key: String, _ type: String, _ body: Body, timeout: Duration = .seconds(30)
  ) async throws {
    try await send(key, type, body, answer: KVAnswer<Void>(level: .reply) { _, _ in }, timeout: timeout)
  }

  /// Serves requests of one type for the map's keys, until the task is cancelled.
  ///
  /// ```swift
  /// try await users.handle("login", of: Credentials.self) { request in
  ///   guard request.body.password == "secret" else { throw KVError.refused(status: 403, reason: "No.") }
  ///   request.value?.logins += 1
  ///   return "Welcome!"
  /// }
  /// ```
  ///
  /// The change and the reply count only if the key still has the value that the handler was given. Otherwise it is
  /// called again with the new one. The same happens, here or in another process, if it takes longer than
  /// `limits.jobTimeout` (10 s). So leave effects elsewhere to whoever gets the reply, or make them repeatable.
  ///
  /// - Parameters:
  ///   - type: what senders call it.
  ///   - body: the type of what they send.
  ///   - concurrency: how many requests are served at the same time, for different keys.
  ///   - handler: gets a request, and returns the reply, of less than 4 KiB. What it throws reaches the sender: a
  ///     refusal with its status, anything else with 500.
  public func handle<Body: Decodable & Sendable, Reply: Encodable & Sendable>(
    _ type: String, of body: Body.Type = Body.self, concurrency: Int = 8,
    _ handler: @escaping @Sendable (inout KVRequest<Value, Body>) async throws -> Reply
  ) async throws {
    let worker = Worker(map: self, type: type) { job in
      let value = try job.value.map { try KVCoding.decode($0, as: Value.self, client.coder) }
      var request = KVRequest(
        key: String(decoding: job.key, as: UTF8.self), body: try KVCoding.decode(job.body, as: Body.self, client.coder),
        value: value)
      let reply = try KVCoding.encode(try await handler(&request), client.coder)
      guard request.isChanged else { return ClientJob.answer(status: 200, reply: reply) }
      guard let value = request.value else { return ClientJob.answer(status: 200, reply: reply, change: .removal) }
      return ClientJob.answer(
        status: 200, reply: reply, change: .value, value: try KVCoding.encode(value, client.coder),
        timeToLive: request.ttl.map(timeToLive) ?? 0)
    }
    try await worker.run(concurrency: concurrency)
  }

  /// The same with a handler that has no reply.
  public func handle<Body: Decodable & Sendable>(
    _ type: String, of body: Body.Type = Body.self, concurrency: Int = 8,
    _ handler: @escaping @Sendable (inout KVRequest<Value, Body>) async throws -> Void
  ) async throws {
    try await handle(type, of: body, concurrency: concurrency) { request -> [UInt8] in
      try await handler(&request)
      return []
    }
  }
}

/// Serves jobs of one type.
struct Worker<Value: Codable & Sendable>: Sendable {
  let map: KVMap<Value>
  let type: String
  /// The answer to a job. What it throws reaches the sender.
  let serve: @Sendable (ClientJob) async throws -> [UInt8]

  /// Serves so many jobs at the same time, until the task is cancelled.
  func run(concurrency: Int) async throws {
    try await withThrowingTaskGroup { group in
      for _ in 0..<max(1, concurrency) { group.addTask { try await run() } }
      // They end only with an error, and the first one ends all.
      try await group.next()
    }
  }

  private func run() async throws {
    let question: ClientOperation
    do throws(ClientFailure) {
      question = try ClientJob.question(map: map.map, type: type)
    } catch {
      throw error.error
    }
    while true {
      try Task.checkCancellation()
      let result = await map.client.claimingCall(question, wait: .milliseconds(Int(ClientJob.patience))) { reply in
        if let job = ClientJob(reply) { try await send(ClientJob.answer(status: 0, reply: ([], 0)), for: job) }
      }
      if case .failure(.unavailable) = result, !map.client.eventList.isOver { continue }
      guard let job = ClientJob(try map.client.check(result)) else { continue }
      let answer = await answer(job)
      // Others do the job again if nobody hears of this answer. A task that is cancelled could send nothing.
      await Task { await finish(job, answer) }.value
    }
  }

  private func answer(_ job: ClientJob) async -> [UInt8] {
    do {
      return try await serve(job)
    } catch is CancellationError {
      return ClientJob.answer(status: 0, reply: ([], 0))
    } catch KVError.refused(let status, let reason)
      where status >= 400 && JobAnswer.isPermitted(UInt16(clamping: status))
    {
      return ClientJob.answer(status: UInt16(status), reply: (Array(reason.utf8), 0))
    } catch {
      return ClientJob.answer(status: 500, reply: (Array("The handler failed: \(error)".utf8), 0))
    }
  }

  /// Sends what was made of a job. Most refusals say that somebody else does it again.
  private func finish(_ job: ClientJob, _ answer: [UInt8]) async {
    do {
      try await send(answer, for: job)
    } catch KVError.refused(413, let reason) {
      // No other worker would do better.
      let sentence = "The handler's change is too large. \(reason)"
      try? await send(ClientJob.answer(status: 413, reply: (Array(sentence.utf8), 0)), for: job)
    } catch KVError.refused(400, let reason) {
      // Nodes before 0.5.0 permit fewer statuses.
      let message: String = "The handler failed: its result was refused. \(reason)"
      try? await send(ClientJob.answer(status: 500, reply: (Array(message.utf8), 0)), for: job)
    } catch {}
  }

  private func send(_ answer: [UInt8], for job: ClientJob) async throws {
    var terms = ClientTerms()
    terms.minimum = job.ticket
    terms.once = map.client.retryKey()
    _ = try await map.client.call(.finishJob, map: map.map, key: "/", value: answer, terms: terms)
  }
}
