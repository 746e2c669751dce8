import KVClientCore

#if !MetricsSupport
  // Without that trait of the package nothing is measured.
  func metered(_ backend: any Backend) -> any Backend { backend }

  struct ConnectionMetrics: Sendable {
    func tell(_ event: ClientEvent) {}
    func end() {}
  }
#else
  import Metrics
  import Synchronization
  import Wire

  /// The same, and what it does is measured.
  func metered(_ backend: any Backend) -> any Backend { MeteredBackend(backend) }

  /// Measures how long operations take, with all their repetitions, by what they do and how they end.
  final class MeteredBackend: Backend {
    private struct Kind: Hashable {
      let operation: FrameOperation
      let outcome: String
    }

    private let backend: any Backend
    private let factory = MetricsSystem.factory
    /// One for each kind that has happened.
    private let timers = Mutex<[Kind: Timer]>([:])

    init(_ backend: any Backend) { self.backend = backend }

    var events: EventList { backend.events }

    func stop() { backend.stop() }

    var executor: any TaskExecutor { backend.executor }

    func call(_ operation: ClientOperation?, timeout: UInt64) async -> Result<ClientAnswer, ClientFailure> {
      guard let operation else { return await backend.call(nil, timeout: timeout) }
      let start = ContinuousClock.now
      let result = await backend.call(operation, timeout: timeout)
      let kind = Kind(operation: operation.kind, outcome: result.outcome)
      timer(kind).record(duration: ContinuousClock.now - start)
      return result
    }

    func begin(_ operation: ClientOperation, timeout: UInt64, _ completion: @escaping Completion) {
      let start = ContinuousClock.now
      backend.begin(operation, timeout: timeout) { result in
        self.timer(Kind(operation: operation.kind, outcome: result.outcome)).record(duration: .now - start)
        completion(result)
      }
    }

    func callAll(_ operations: ClientOperations, timeout: UInt64) async -> ClientResults {
      let start = ContinuousClock.now
      let results = await backend.callAll(operations, timeout: timeout)
      let took = ContinuousClock.now - start
      let done = timer(Kind(operation: operations.first.kind, outcome: "done"))
      for place in 0..<results.count {
        let other = results.others[place].map { timer(Kind(operation: operations.first.kind, outcome: $0.outcome)) }
        (other ?? done).record(duration: took)
      }
      return results
    }

    private func timer(_ kind: Kind) -> Timer {
      timers.withLock { timers in
        if let timer = timers[kind] { return timer }
        let timer = Timer(
          label: "kvd_client_operation_duration_seconds",
          dimensions: [("operation", kind.operation.name), ("outcome", kind.outcome)], factory: factory)
        timers[kind] = timer
        return timer
      }
    }
  }

  extension ClientOperation {
    fileprivate var kind: FrameOperation { bytes.withUnsafeBytes { OperationView($0.baseAddress!).operation } }
  }

  extension FrameOperation {
    /// As in `read_changes`.
    fileprivate var name: String {
      "\(self)".reduce(into: "") { $0 += $1.isUppercase ? "_\($1.lowercased())" : "\($1)" }
    }
  }

  extension Result<ClientAnswer, ClientFailure> {
    /// The words are those of `KVError`.
    fileprivate var outcome: String {
      switch self {
      case .success(let answer): answer.isFailure && answer.status != 404 ? "refused" : "done"
      case .failure(.refused): "refused"
      case .failure(.unavailable): "unavailable"
      case .failure(.unknown): "unknown"
      case .failure(.cancelled): "cancelled"
      }
    }
  }

  /// Counts connections and repetitions, those of all clients of the program together.
  final class ConnectionMetrics: Sendable {
    private let connections = Meter(label: "kvd_client_connections")
    private let repeated = Counter(label: "kvd_client_operations_repeated_total")
    /// The addresses of open connections; nil once the client is closed.
    private let open = Mutex<[String]?>([])

    func tell(_ event: ClientEvent) {
      switch event {
      case .connected(let address):
        open.withLock { if $0?.append(address) != nil { connections.increment() } }
      case .disconnected(let address, _):
        open.withLock { open in
          guard let index: Int = open?.firstIndex(of: address) else { return }
          open?.remove(at: index)
          connections.decrement()
        }
      case .repeated(let count, _): repeated.increment(by: count)
      default: break
      }
    }

    /// The client is closed.
    func end() {
      open.withLock { open in
        if let count = open?.count, count > 0 { connections.decrement(by: Double(count)) }
        open = nil
      }
    }
  }
#endif
