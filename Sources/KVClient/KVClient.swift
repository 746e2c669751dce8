import KVClientCore
import Logging
import Synchronization
import Wire

/// A client of a kvd cluster. One is enough for a process: any number of tasks can use it at the same time, and what
/// they send at the same moment shares a frame.
///
/// ```swift
/// let kv = try await KVClient(join: ["10.0.0.5", "10.0.0.6"])
/// let users = kv.map("users", of: User.self)
/// try await users.update("42", to: User(name: "Ada"))
/// print(try await users["42"]?.name ?? "nobody")
/// ```
public final class KVClient: Sendable {
  private let driver: any Backend
  /// The same if it is the thread of this client. To call it as any backend takes longer.
  private let thread: Driver?
  /// Milliseconds that an operation may take.
  let timeout: UInt64
  let coder: any KVCoder
  let logger: Logger?
  private let isIdempotent: Bool
  private let identity = UInt64.random(in: 0 ... .max)
  private let writes = Atomic<UInt64>(0)
  /// Bytes of the operations that no task waits for, and their limit. Each counts as a kibibyte at least.
  private let unawaited = Atomic<Int>(0)
  private static var maximumUnawaited: Int { 4 << 20 }
  /// Writes that wait at nodes for a lock or a job, including those of cancelled callers.
  let waitingWrites = Atomic<Int>(0)

  /// Connects to a cluster of which some nodes are known. These tell of the others, so the client needs none of them
  /// later.
  ///
  /// - Parameters:
  ///   - addresses: of one node or more, as for `--join`: `host` or `host:port`, where the port is that of `--peer`,
  ///     3100 by default. A name may stand for several addresses. Behind an HTTP proxy, give URLs instead.
  ///   - token: what the nodes want to see, if they were started with `--token-file`.
  ///   - timeout: how long an operation may take, with all its repetitions.
  ///   - logger: gets what happens to the connections and nodes. What heals by itself is logged at `info` at most.
  /// - Throws: ``KVError`` if an address is malformed, no node answers in time, or the nodes don't know the token.
  public convenience init(
    join addresses: [String], token: String = "", timeout: Duration = .seconds(10), logger: Logger? = nil
  ) async throws {
    var configuration = Configuration(join: addresses)
    (configuration.token, configuration.timeout, configuration.logger) = (token, timeout, logger)
    try await self.init(configuration: configuration)
  }

  /// Connects to a cluster.
  ///
  /// - Throws: ``KVError`` if an address is malformed, no node responds in time, or the nodes reject the token.
  public init(configuration: Configuration) async throws {
    var configuration = configuration
    let addresses: [String]
    switch configuration.nodes {
    case .addresses(let texts):
      addresses = try SocketPlace.addresses(in: texts)
      try configuration.prepareEncryption(for: addresses)
    case .discovered(let cluster):
      try configuration.prepareEncryption(for: [])
      if let encryption = configuration.encryption, encryption.serverName == nil {
        throw KVError.refused(status: 400, reason: "TLS with discovered nodes requires a server name.")
      }
      let channel = try configuration.beaconChannel()
      addresses = try SocketPlace.addresses(
        in: await Discovery.find(cluster, on: channel, timeout: configuration.timeout))
    }
    guard !addresses.isEmpty else { throw KVError.unavailable(reason: "No node address was given.") }
    guard configuration.token.utf8.count <= Greeting.maximumToken else {
      throw KVError.refused(status: 401, reason: "A token must not be longer than \(Greeting.maximumToken) bytes.")
    }
    logger = configuration.logger
    isIdempotent = configuration.isIdempotent
    coder = configuration.coder
    timeout = UInt64(max(0, configuration.timeout.milliseconds))
    driver = metered(try Driver.start(addresses: addresses, configuration))
    thread = driver as? Driver
    if case .failure(let failure) = await driver.call(nil, timeout: self.timeout) {
      driver.stop()
      throw failure.error
    }
  }

  init(_ backend: any Backend, coder: any KVCoder) {
    self.coder = coder
    driver = metered(backend)
    thread = nil
    logger = nil
    isIdempotent = true
    timeout = 10_000
  }

  /// Connects to a cluster on the networks of this machine, whose nodes it finds as they find each other. That takes a
  /// second, and needs networks that carry broadcasts or multicast: most clouds don't, so name nodes there.
  ///
  /// - Parameters:
  ///   - cluster: the name that the nodes were given with `--cluster`.
  ///   - token: as above. Whoever answers on the network gets to see it.
  ///   - timeout: how long to look for nodes, and how long an operation may take later.
  ///   - logger: as above.
  /// - Throws: ``KVError/unavailable(reason:)`` if no node is heard in time.
  public convenience init(
    cluster: String = "kvd", token: String = "", timeout: Duration = .seconds(10), logger: Logger? = nil
  ) async throws {
    var configuration = Configuration(cluster: cluster)
    (configuration.token, configuration.timeout, configuration.logger) = (token, timeout, logger)
    try await self.init(configuration: configuration)
  }

  deinit { driver.stop() }

  /// Ends the connection. Whoever waits for an answer gets an error. A client that nobody holds any more does this by
  /// itself.
  public func close() { driver.stop() }

  var eventList: EventList { driver.events }

  /// The client's own thread, for tasks that do many small operations one after another: it spares them the way to
  /// another thread and back, most of what one operation takes.
  ///
  /// ```swift
  /// try await withTaskExecutorPreference(kv.executor) {
  ///   for id in ids { try await visits.increment(id) }
  /// }
  /// ```
  ///
  /// While such a task waits for an answer, the thread looks for it for up to 50 µs before it sleeps, as long as that
  /// is enough.
  ///
  /// The client can't do anything else while such a task computes. So nothing there may wait for another thread or take
  /// long: what blocks the thread blocks all who use the client, and lasts for ever if it waits for one of them.
  public var executor: any TaskExecutor { driver.executor }

  /// A map of the cluster, with values of one type. It needn't exist.
  ///
  /// `String`, `[UInt8]` and `Data` are stored as they are, any other type as JSON. The empty name is an alias of
  /// `default`.
  public func map<Value: Codable & Sendable>(_ name: String, of type: Value.Type = Value.self) -> KVMap<Value> {
    KVMap(client: self, name: name)
  }

  /// The idempotency key of a write; nil if the client has opted out.
  ///
  /// - Parameter waits: whether the write may stay at a node for long, where it would hold back a session's floor.
  func retryKey(waits: Bool = false) -> ClientRetryKey? {
    guard isIdempotent else { return nil }
    return waits ? ordinaryKey() : .session
  }

  /// A new idempotency key that belongs to no session.
  func ordinaryKey() -> ClientRetryKey { .ordinary(identity, writes.add(1, ordering: .relaxed).newValue) }

  /// Executes a write whose result may be too large for nodes to keep for retries. It is then sent again without an
  /// idempotency key.
  func callWithLargeResult(
    _ operation: FrameOperation, map: [UInt8], key: String, value: [UInt8], terms: ClientTerms
  ) async throws -> ClientAnswer {
    do {
      return try await call(operation, map: map, key: key, value: value, terms: terms)
    } catch KVError.refused(413, _) where terms.once != nil {
      var terms: ClientTerms = terms
      terms.once = nil
      return try await call(operation, map: map, key: key, value: value, terms: terms)
    }
  }

  /// Executes an operation.
  ///
  /// - Throws: ``KVError``, also for every status from 400 on except 404; or `CancellationError`.
  func call(
    _ operation: FrameOperation, map: [UInt8], key: String, value: [UInt8] = [], terms: ClientTerms
  ) async throws -> ClientAnswer {
    let made: ClientOperation
    do throws(ClientFailure) {
      made = try ClientOperation(operation, map: map, key: key, value: value, terms: terms)
    } catch {
      throw error.error
    }
    if let thread { return try check(await thread.call(made, timeout: timeout)) }
    return try check(await driver.call(made, timeout: timeout))
  }

  /// Executes operations that stand for themselves.
  func callAll(_ operations: ClientOperations) async -> ClientResults {
    if let thread { return await thread.callAll(operations, timeout: timeout) }
    return await driver.callAll(operations, timeout: timeout)
  }

  /// Executes a read that waits at the node for this long if there is nothing to tell.
  func patientCall(_ operation: ClientOperation, wait: Duration) async -> Result<ClientAnswer, ClientFailure> {
    await driver.call(operation, timeout: UInt64(max(0, wait.milliseconds)) + timeout)
  }

  /// The same, repeated while no node is available, until the client is closed or the task is cancelled.
  func resumingCall(_ operation: ClientOperation, wait: Duration) async -> Result<ClientAnswer, ClientFailure> {
    while true {
      let result: Result<ClientAnswer, ClientFailure> = await patientCall(operation, wait: wait)
      guard case .failure(.unavailable) = result, !eventList.isOver else { return result }
    }
  }

  /// Sends a request for a worker, which has its own timeout.
  func send(_ operation: ClientOperation, timeout: Duration) async -> Result<ClientAnswer, ClientFailure> {
    await driver.call(operation, timeout: Self.limit(forRequest: timeout))
  }

  /// Milliseconds to wait for such a request. The margin lets the node report that the request was not applied.
  private static func limit(forRequest timeout: Duration) -> UInt64 { UInt64(max(0, timeout.milliseconds)) + 500 }

  /// Sends a request whose result nobody wants. Waits for it only if too many such requests are pending.
  func begin(_ operation: ClientOperation, wait: Duration) async {
    let size = max(1024, operation.bytes.count)
    guard unawaited.add(size, ordering: .relaxed).oldValue < Self.maximumUnawaited else {
      unawaited.subtract(size, ordering: .relaxed)
      _ = await send(operation, timeout: wait)
      return
    }
    // The client lives until then.
    driver.begin(operation, timeout: Self.limit(forRequest: wait)) { _ in
      self.unawaited.subtract(size, ordering: .relaxed)
    }
  }

  /// The answer, unless it is a failure.
  func check(_ result: Result<ClientAnswer, ClientFailure>) throws -> ClientAnswer {
    switch result {
    case .success(let answer) where answer.isFailure && answer.status != 404:
      throw KVError.refused(status: answer.status, reason: answer.sentence)
    case .success(let answer): return answer
    case .failure(let failure): throw failure.error
    }
  }
}
