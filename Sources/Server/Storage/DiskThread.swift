import Glibc
import Node
import Reactor
import ServerWire
import Synchronization
import Wire

/// Runs the `DiskWorker`, so that a slow or hung disk blocks no core. It exists only with `--data-dir` or `--restore`.
final class DiskThread: @unchecked Sendable {
  /// Events for core 0. The lock is never held during a file operation.
  private final class Events: Sendable {
    let queue = Mutex<[DiskEvent]>([])
    /// Whether the job is a periodic snapshot, which yields the processor to the node's cores.
    let isBackground = Atomic<Bool>(false)
  }

  private let shared: SharedState
  private let events = Events()
  private let commands = Mutex<[DiskCommand]>([])
  /// A byte written to the second descriptor wakes the thread.
  private let wakeUp: (Int32, Int32)

  /// Milliseconds between two heartbeats while the thread waits for a response.
  private static var heartbeat: Int32 { 500 }
  /// Nanoseconds after which the node starts although its directory is not open yet.
  private static var openingTime: UInt64 { 100_000_000 }

  /// Starts the thread, which opens the data directory.
  init?(_ shared: SharedState, node: NodeID) throws {
    let settings = shared.settings
    guard settings.restore != nil || settings.dataDirectory != nil else { return nil }
    var options = DiskWorker.Options(node: node)
    (options.dataDirectory, options.restore) = (settings.dataDirectory, settings.restore)
    if let count = settings.snapshotKeep { options.keptSnapshots = count }
    options.clusterName = settings.cluster.name
    options.token = settings.access.tokenFile == nil ? [] : settings.access.ownToken
    if let directory = settings.dataDirectory, let journal = shared.journal {
      options.journal = (.init(directory: directory, node: node, seed: .random(in: 0 ... .max)), journal)
    }
    self.shared = shared
    guard let pair = socketPair(flags: Int32(SOCK_NONBLOCK.rawValue)) else {
      throw StorageError("cannot create a socket: \(String(cString: strerror(errno)))")
    }
    wakeUp = pair
    try Thread.start(name: "kvd-data") { [options] in if let worker = self.open(options) { self.run(worker) } }.detach()
  }

  /// Waits briefly for the directory, so that its errors usually come before the node listens.
  ///
  /// - Throws: `StorageError` if it cannot be used.
  func inventory() throws(StorageError) -> OpenedDisk {
    let deadline: UInt64 = Clock.monotonic() + Self.openingTime
    while Clock.monotonic() < deadline {
      let result: DiskEvent? = events.queue.withLock { queue in
        if case .log = queue.last { return nil }
        return queue.popLast()
      }
      switch result {
      case .opened(let inventory): return inventory
      case .failed(let reason): throw StorageError(reason)
      default: usleep(200)
      }
    }
    return .opening
  }

  // MARK: For core 0

  func send(_ new: [DiskCommand]) {
    commands.withLock { $0 += new }
    _ = write(wakeUp.1, "!", 1)
  }

  func takeEvents() -> [DiskEvent] { events.queue.withLock { exchange(&$0, with: []) } }

  // MARK: The thread

  private var wall: UInt64 { Clock.realtime() / 1_000_000 }

  private func report(_ event: DiskEvent) {
    guard case .progress = event else {
      events.queue.withLock { $0.append(event) }
      return shared.wakers[0].wake()
    }
    events.queue.withLock { queue in
      if case .progress = queue.last { queue.removeLast() }
      queue.append(event)
    }
    if events.isBackground.load(ordering: .relaxed) { sched_yield() }
  }

  private func open(_ options: DiskWorker.Options) -> DiskWorker? {
    do {
      let worker = try DiskWorker(options, files: SystemFiles(), report: report)
      if let journal = worker.journal { try shared.journal?.start(journal) }
      report(.opened(worker.inventory))
      return worker
    } catch {
      report(.failed("\(error)"))
      return nil
    }
  }

  private func run(_ worker: DiskWorker) {
    var step = DiskWorker.Step.idle
    var connection: InternalConnection?
    while true {
      for command in commands.withLock({ exchange(&$0, with: []) }) {
        if case .start(.save(_, _, isFinal: false)) = command {
          events.isBackground.store(true, ordering: .relaxed)
        } else {
          events.isBackground.store(false, ordering: .relaxed)
        }
        step = worker.handle(command, wall: wall)
      }
      if step != .receive { connection = nil }
      switch step {
      case .idle: _ = wait(milliseconds: -1)
      case .sleep(let time):
        if wait(milliseconds: Int32(time / 1_000_000)) == .timeout { step = worker.resume(wall: wall) }
      case .send(let request):
        connection = InternalConnection(shared, sending: request)
        step = connection == nil ? worker.receive([], wall: wall) : .receive
      case .receive:
        switch wait(for: connection, milliseconds: Self.heartbeat) {
        case .response: step = worker.receive(connection!.receive(), wall: wall)
        case .timeout: worker.heartbeat()
        case .command: break
        }
      }
    }
  }

  private enum WakeUp { case command, response, timeout }

  private func wait(for connection: InternalConnection? = nil, milliseconds: Int32) -> WakeUp {
    var watched = [wakeUp.0, connection?.descriptor ?? -1].map { pollfd(fd: $0, events: Int16(POLLIN), revents: 0) }
    guard poll(&watched, 2, milliseconds) > 0 else { return .timeout }
    guard watched[0].revents != 0 else { return .response }
    var bytes: UInt64 = 0
    _ = read(wakeUp.0, &bytes, 8)
    return .command
  }
}
