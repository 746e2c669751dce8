import KVClientCore
import Synchronization
import Wire

/// Whoever executes a client's operations.
protocol Backend: Sendable {
  /// Gets the result of an operation that no task waits for. It must not block.
  typealias Completion = @Sendable (Result<ClientAnswer, ClientFailure>) -> Void

  /// Executes an operation within so many milliseconds, or with nil waits only until there is somebody who can.
  func call(_ operation: ClientOperation?, timeout: UInt64) async -> Result<ClientAnswer, ClientFailure>
  /// Begins an operation, before those that are asked for later, and calls `completion` with its result.
  func begin(_ operation: ClientOperation, timeout: UInt64, _ completion: @escaping Completion)
  /// Executes operations that stand for themselves.
  func callAll(_ operations: ClientOperations, timeout: UInt64) async -> ClientResults
  /// Ends it. Whoever waits is told that the client was closed.
  func stop()
  /// What it notices of nodes.
  var events: EventList { get }
  /// Where its callers are quickest.
  var executor: any TaskExecutor { get }
}

/// A node in the memory of this process, for unit tests. It responds like a single real node with the default limits.
/// It never frees the records of removed keys.
final class MemoryNode: Backend {
  let events = EventList()
  var executor: any TaskExecutor { globalConcurrentExecutor }
  private let data: Mutex<MemoryData>

  init(maps: MemoryMaps) { data = Mutex(MemoryData(maps: maps)) }

  func stop() {
    events.end()
    data.withLock { data in
      data.isStopped = true
      data.wake()
    }
  }

  func call(_ operation: ClientOperation?, timeout: UInt64) async -> Result<ClientAnswer, ClientFailure> {
    guard let operation else { return .success(ClientAnswer(status: 200)) }
    guard !Task.isCancelled else { return .failure(.cancelled) }
    if let result = rejection(of: operation) { return result }
    let start = Driver.now()
    if isJob(operation) {
      let deadline = operation.deadline(from: start) ?? start + timeout
      let job = data.withLock { $0.addJob(operation, deadline: deadline, isAwaited: true) }
      defer { data.withLock { $0.jobs.forgetSender(of: job) } }
      return await poll(until: deadline) { data, _ in
        data.expire()
        return data.jobs.responses[job]
      }
    }
    return await poll(until: min(start + timeout, operation.deadline(from: start) ?? start)) { data, isLast in
      let answer = operation.withView { data.answer($0) }
      return isLast || !operation.isPatient || data.endsPoll(answer, operation) ? answer : nil
    }
  }

  /// Only requests for workers are started this way.
  func begin(_ operation: ClientOperation, timeout: UInt64, _ completion: @escaping Completion) {
    if let result = rejection(of: operation) { return completion(result) }
    let deadline = operation.deadline(from: Driver.now()) ?? Driver.now() + timeout
    data.withLock { _ = $0.addJob(operation, deadline: deadline, isAwaited: false) }
    completion(.success(ClientAnswer(status: 202)))
  }

  private func isJob(_ operation: ClientOperation) -> Bool {
    data.withLock { data in operation.withView { data.isJob($0) } }
  }

  /// Returns the result of an operation that fails regardless of the stored data, or nil.
  private func rejection(of operation: ClientOperation) -> Result<ClientAnswer, ClientFailure>? {
    guard !events.isOver else { return .failure(.unavailable("The client was closed.")) }
    return operation.withView { view in
      if let answer = MemoryLimits.rejection(of: view) { return .success(answer) }
      if view.record.value.count > MemoryLimits.editedValue, isJob(operation) {
        return .success(MemoryLimits.tooLarge("A value of a checked map"))
      }
      if operation.writeWait != nil, isJob(operation) {
        return .success(ClientAnswer(error: 400, "A map in mode checked does not support PUT with wait."))
      }
      if view.concern?.sync == .required, data.withLock({ $0.maps.isCache([UInt8](view.record.map)) }) {
        return .success(MemoryMaps.cacheSync)
      }
      guard let concern = view.concern, concern.write.nodes(copies: 1) > 1 else { return nil }
      return .failure(.unavailable("The write concern requires more nodes than this cluster has."))
    }
  }

  /// Asks after each change, and for the last time at `end`, until there is an answer.
  private func poll(
    until end: UInt64, _ ask: (inout MemoryData, _ isLast: Bool) -> ClientAnswer?
  ) async -> Result<ClientAnswer, ClientFailure> {
    while !Task.isCancelled {
      let isLast = Driver.now() >= end
      let (result, change, expiry) = data.withLock {
        data -> (Result<ClientAnswer, ClientFailure>?, AsyncStream<Void>?, UInt64) in
        guard !data.isStopped else { return (.failure(.unavailable("The client was closed.")), nil, 0) }
        if let answer = ask(&data, isLast) { return (.success(answer), nil, 0) }
        guard !isLast else { return (.failure(.unavailable("No worker finished the request in time.")), nil, 0) }
        return (nil, data.wait(), data.nextExpiry)
      }
      if let result { return result }
      if let change { await wait(for: change, until: min(end, expiry)) }
    }
    return .failure(.cancelled)
  }

  func callAll(_ operations: ClientOperations, timeout: UInt64) async -> ClientResults {
    var results: [Result<ClientAnswer, ClientFailure>] = []
    for place in 0..<operations.count { results.append(await call(operations[place], timeout: timeout)) }
    return ClientResults(results)
  }

  /// Waits for a change, or until a time.
  private func wait(for change: AsyncStream<Void>, until end: UInt64) async {
    await withTaskGroup(of: Void.self) { group in
      group.addTask { for await _ in change {} }
      group.addTask { try? await Task.sleep(for: .milliseconds(Int64(end - min(end, Driver.now())))) }
      await group.next()
      group.cancelAll()
    }
  }
}

extension ClientOperation {
  /// When the operation's own timeout ends; nil if it has none.
  fileprivate func deadline(from now: UInt64) -> UInt64? {
    if let writeWait { return now + writeWait }
    let timeout = withView { $0.concern?.timeout ?? 0 }
    return timeout == 0 ? nil : now + UInt64(timeout)
  }
}

extension KVClient {
  /// Creates a client with its own empty cluster in the memory of this process, for unit tests.
  ///
  /// It behaves like a client of a single node with the default limits. `docs/client-testing.md` lists the
  /// differences.
  ///
  /// - Parameter checkedMaps: The maps that have the mode `checked`.
  public static func inMemory(checkedMaps: Set<String> = []) -> KVClient {
    inMemory(atomicMaps: [], checkedMaps: checkedMaps)
  }

  /// Creates an in-memory client with atomic maps or a custom coder.
  ///
  /// - Parameters:
  ///   - atomicMaps: The maps that have the mode `atomic`, which ``KVMap/batch(_:concern:)`` requires.
  ///   - checkedMaps: The maps that have the mode `checked`. A map has only one mode, so the sets must be disjoint.
  ///   - coder: Encodes and decodes values.
  public static func inMemory(
    atomicMaps: Set<String> = [], checkedMaps: Set<String> = [], coder: any KVCoder = KVJSONCoder()
  ) -> KVClient {
    precondition(atomicMaps.isDisjoint(with: checkedMaps), "A map cannot be both atomic and checked.")
    return KVClient(MemoryNode(maps: MemoryMaps(atomic: atomicMaps, checked: checkedMaps)), coder: coder)
  }
}
