import Glibc
import Journal
import Reactor
import ServerWire
import Synchronization

/// Runs the `JournalWorker`, and guards the state that it shares with the cores. It exists only with `--data-dir`.
final class JournalThread: JournalChannel, @unchecked Sendable {
  private let queue: Mutex<JournalQueue>
  private let wakers: [Waker]
  /// A byte written to the second descriptor wakes the thread.
  private let wakeUp: (Int32, Int32)
  private var worker: JournalWorker?
  /// When the worker last finished a step without an error.
  private let progressAt = Atomic<UInt64>(0)

  /// - Parameter wakers: those of the shards.
  init(wakers: [Waker], memory: Int) throws(StorageError) {
    queue = Mutex(JournalQueue(shards: wakers.count, memory: memory))
    self.wakers = wakers
    guard let pair = socketPair(flags: Int32(SOCK_NONBLOCK.rawValue)) else {
      throw StorageError("cannot create a socket: \(String(cString: strerror(errno)))")
    }
    wakeUp = pair
  }

  func update(_ body: (inout JournalQueue) -> Void) {
    let (wakesWorker, shards) = queue.withLock { queue in
      body(&queue)
      return queue.takeWakeUps()
    }
    if wakesWorker { _ = write(wakeUp.1, "!", 1) }
    for shard in shards { wakers[shard].wake() }
  }

  func start(_ worker: JournalWorker) throws {
    self.worker = worker
    try Thread.start(name: "kvd-journal") { self.run() }.detach()
  }

  private func run() {
    var bytes = [UInt8](repeating: 0, count: 256)
    while true {
      let due = worker!.step(now: Clock.monotonic())
      let now = Clock.monotonic()
      if queue.withLock({ $0.status.failure == nil }) { progressAt.store(now, ordering: .relaxed) }
      guard due > now else { continue }
      var watched = pollfd(fd: wakeUp.0, events: Int16(POLLIN), revents: 0)
      if poll(&watched, 1, due == .max ? -1 : Int32((due - now) / 1_000_000) + 1) > 0 {
        _ = read(wakeUp.0, &bytes, 256)
      }
    }
  }

  /// Whether a shutdown that began at a time should stop waiting for the disk.
  func isStalled(since start: UInt64, isHurried: Bool) -> Bool {
    Clock.monotonic()
      >= (isHurried ? start + 2_000_000_000 : max(start, progressAt.load(ordering: .relaxed)) + 10_000_000_000)
  }

  /// Syncs what the shards have submitted, after they have ended. Returns whether the journal has all their data.
  func close(isHurried: Bool) -> Bool {
    guard queue.withLock({ $0.isOpen }) else { return true }
    update { $0.send(.close) }
    let start = Clock.monotonic()
    while !queue.withLock({ $0.status.isClosed }), !isStalled(since: start, isHurried: isHurried) { usleep(1000) }
    return queue.withLock { $0.status.isClosed && ($0.status.isSealed || !$0.status.hasManifest) }
  }
}
