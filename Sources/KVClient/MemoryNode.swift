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

/// A node in the memory of this process, for unit tests: it answers what real nodes answer, without a network, copies
/// or failures. All that was ever written stays noted, so it isn't for more than tests.
final class MemoryNode: Backend {
  let events = EventList()
  var executor: any TaskExecutor { globalConcurrentExecutor }
  private let data: Mutex<MemoryData>

  init(checkedMaps: Set<String>) {
    var data = MemoryData()
    data.checkedMaps = Set(checkedMaps.map { Array($0.utf8) })
    self.data = Mutex(data)
  }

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
    let start = Driver.now()
    if let job = data.withLock({ $0.acceptJob(operation) }) {
      guard operation.isAwaitedJob else { return .success(ClientAnswer(status: 202)) }
      defer { data.withLock { $0.forgetSender(of: job, givesUp: !Task.isCancelled) } }
      return await poll(until: operation.patience(from: start) ?? start + timeout) { data, _ in
        data.expire()
        return data.results[job]
      }
    }
    return await poll(until: min(start + timeout, operation.patience(from: start) ?? start)) { data, isLast in
      let answer = operation.bytes.withUnsafeBytes { data.answer(OperationView($0.baseAddress!)) }
      return isLast || !operation.isPatient || data.isNews(answer, operation) ? answer : nil
    }
  }

  /// Only requests for workers are begun like this.
  func begin(_ operation: ClientOperation, timeout: UInt64, _ completion: @escaping Completion) {
    let isAccepted = data.withLock { $0.acceptJob(operation) != nil }
    completion(isAccepted ? .success(ClientAnswer(status: 202)) : .failure(.unavailable("The client was closed.")))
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
        guard !isLast else { return (.failure(.unavailable("No worker has finished the request in time.")), nil, 0) }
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
  /// Until when its node would wait for something to tell; nil if it doesn't say.
  fileprivate func patience(from now: UInt64) -> UInt64? {
    let timeout = bytes.withUnsafeBytes { OperationView($0.baseAddress!).concern?.timeout ?? 0 }
    return timeout == 0 ? nil : now + UInt64(timeout)
  }
}

extension KVClient {
  /// A client with a cluster of its own, in the memory of this process: for unit tests of code that takes a `KVClient`.
  /// It does what a real one does, but for failures; every map permits atomic batches.
  ///
  /// - Parameter checkedMaps: the names of the maps that have the mode `checked`.
  public static func inMemory(checkedMaps: Set<String> = []) -> KVClient {
    KVClient(MemoryNode(checkedMaps: checkedMaps))
  }
}
