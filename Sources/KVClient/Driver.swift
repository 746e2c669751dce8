import KVClientCore
import Synchronization
import Wire

#if canImport(Darwin)
  import Darwin
#elseif canImport(Glibc)
  import Glibc
#else
  import Musl
#endif

/// The thread of a client: it carries out what `ClientCore` decides, on plain sockets, and runs the tasks that prefer
/// it.
///
/// Callers put their operations into an inbox and are suspended. All that come while the thread is at work share a
/// frame. The inbox has no limit of its own: each entry belongs to a suspended task, which can't add another, or counts
/// towards the limit of `KVClient.begin`.
final class Driver: Backend, TaskExecutor {
  /// The result of an operation, for the task that waits for it. It is resumed once, when its operation leaves the
  /// thread's table.
  typealias Waiter = UnsafeContinuation<Result<ClientAnswer, ClientFailure>, Never>

  /// The same of many operations.
  typealias BundleWaiter = UnsafeContinuation<ClientResults, Never>

  enum Message {
    case submit(ClientOperation?, ClientConnection.Tag, timeout: UInt64, Waiter)
    case begin(ClientOperation, ClientConnection.Tag, timeout: UInt64, Completion)
    case submitAll(ClientOperations, ClientConnection.Tag, timeout: UInt64, BundleWaiter)
    case cancel(ClientConnection.Tag)
    case resolved(link: Int, [SocketPlace], reason: String)
  }

  /// What the thread has to do, in the order in which it came.
  struct Inbox {
    var messages: [Message] = []
    /// Parts of tasks that prefer this thread, each up to where it waits for something.
    var jobs: [UnownedJob] = []
    var isStopped = false
    /// Whether the thread waits for sockets, and must be woken.
    var isAsleep = false

    var isEmpty: Bool { messages.isEmpty && jobs.isEmpty }
  }

  let inbox = Mutex(Inbox())
  /// What is written to the bell wakes the thread, which waits for the alarm.
  let alarm: Int32
  private let bell: Int32
  private let tags = Atomic<UInt64>(0)
  let events: EventList

  /// - Throws: `KVError.unavailable` if the system has no thread or descriptor left.
  static func start(addresses: [String], _ configuration: KVClient.Configuration) throws(KVError) -> Driver {
    guard let (alarm, bell) = socketPair() else {
      throw .unavailable(reason: "Cannot create a file descriptor for the client: \(errorText(errno)).")
    }
    let driver = Driver(alarm: alarm, bell: bell, events: EventList(configuration))
    let isStarted = startThread {
      var random = SystemRandomNumberGenerator()
      let sender = UniqueID(high: random.next() | 1, low: random.next())
      let core = ClientCore(
        addresses: addresses, sender: sender, token: Array(configuration.token.utf8), seed: random.next(),
        followsNewCluster: configuration.followsNewCluster)
      var loop = DriverLoop(core: core, driver: driver, addresses: addresses, encryption: configuration.encryption)
      loop.run()
    }
    guard isStarted else { throw .unavailable(reason: "Cannot start the client's thread.") }
    return driver
  }

  private init(alarm: Int32, bell: Int32, events: EventList) {
    self.alarm = alarm
    self.bell = bell
    self.events = events
  }

  deinit {
    close(alarm)
    close(bell)
  }

  var executor: any TaskExecutor { self }

  /// Executes an operation, or with nil waits only for a connection.
  @inline(__always)
  func call(_ operation: ClientOperation?, timeout: UInt64) async -> Result<ClientAnswer, ClientFailure> {
    guard !Task.isCancelled else { return .failure(.cancelled) }
    let tag = nextTag()
    // Kept here: the handler would copy it as a value of any type, which takes long.
    var result: Result<ClientAnswer, ClientFailure> = .failure(.cancelled)
    await withTaskCancellationHandler {
      result = await withUnsafeContinuation { waiter in
        post(.submit(operation, tag, timeout: timeout, waiter))
        // A cancellation may have come before the operation that it is about.
        if Task.isCancelled { post(.cancel(tag)) }
      }
    } onCancel: {
      post(.cancel(tag))
    }
    return result
  }

  @inline(__always)
  func callAll(_ operations: ClientOperations, timeout: UInt64) async -> ClientResults {
    guard !Task.isCancelled else {
      return ClientResults([Result](repeating: .failure(.cancelled), count: operations.count))
    }
    let tag = nextTag()
    return await withTaskCancellationHandler {
      await withUnsafeContinuation { waiter in
        post(.submitAll(operations, tag, timeout: timeout, waiter))
        if Task.isCancelled { post(.cancel(tag)) }
      }
    } onCancel: {
      post(.cancel(tag))
    }
  }

  func begin(_ operation: ClientOperation, timeout: UInt64, _ completion: @escaping Completion) {
    post(.begin(operation, nextTag(), timeout: timeout, completion))
  }

  /// Each with room for the tags of a bundle.
  private func nextTag() -> ClientConnection.Tag {
    tags.add(1, ordering: .relaxed).newValue << ClientCore.bundleBits
  }

  /// Runs a part of a task that prefers this thread: there, or elsewhere after its end.
  func enqueue(_ job: consuming ExecutorJob) {
    let job = UnownedJob(job)
    let (isAsleep, isStopped) = inbox.withLock { inbox in
      guard !inbox.isStopped else { return (false, true) }
      inbox.jobs.append(job)
      defer { inbox.isAsleep = false }
      return (inbox.isAsleep, false)
    }
    if isStopped { globalConcurrentExecutor.enqueue(job) }
    if isAsleep { wake() }
  }

  /// Ends the thread. Whoever waits is told that the client was closed.
  func stop() {
    inbox.withLock { $0.isStopped = true }
    events.end()
    wake()
  }

  func post(_ message: Message) {
    let (isAsleep, refused) = inbox.withLock { inbox in
      guard !inbox.isStopped else { return (false, true) }
      inbox.messages.append(message)
      defer { inbox.isAsleep = false }
      return (inbox.isAsleep, false)
    }
    if refused { refuse(message) }
    if isAsleep { wake() }
  }

  private func refuse(_ message: Message) {
    let failure = ClientFailure.unavailable("The client was closed.")
    switch message {
    case .submit(_, _, _, let waiter): waiter.resume(returning: .failure(failure))
    case .begin(_, _, _, let completion): completion(.failure(failure))
    case .submitAll(let operations, _, _, let waiter):
      waiter.resume(returning: ClientResults([Result](repeating: .failure(failure), count: operations.count)))
    case .cancel, .resolved: break
    }
  }

  private func wake() {
    var one: UInt8 = 1
    _ = write(bell, &one, 1)
  }

  /// Milliseconds of a clock that never goes back, and continues while the machine is suspended.
  static func now() -> UInt64 { nanoseconds() / 1_000_000 }

  /// Nanoseconds of the same clock.
  static func nanoseconds() -> UInt64 {
    var time = timespec()
    clock_gettime(Platform.continuousClock, &time)
    return UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec)
  }
}

extension Duration {
  /// Whole milliseconds, rounded up. At most a hundred years, which are as good as for ever and can be added to.
  var milliseconds: Int64 {
    let (seconds, parts): (Int64, Int64) = max(.zero - .never, min(self, .never)).components
    return seconds * 1000 + (parts + 999_999_999_999_999) / 1_000_000_000_000_000
  }
}
