import Glibc
import Synchronization

/// Records which thread runs which core, and hands cores from thread to thread.
///
/// Each core has a home thread with the same number. A thread either runs its own core and any guests, or sleeps while
/// its core is a guest elsewhere. A core moves from one host to another by way of its home.
final class CorePlacement: Sendable {
  /// A core on its way. Only the thread that runs a core uses it.
  struct Arrival: @unchecked Sendable {
    let driver: UnsafeMutablePointer<CoreDriver>
  }

  private struct Host {
    /// False before the thread has started, while its core is leaving or away, and when it ends.
    var isOpen = false
    /// Includes cores that are on their way here.
    var guestCount = 0
    var arrivals: [Arrival] = []
  }

  private final class Slot: @unchecked Sendable {
    let threadTime = Atomic<UInt64>(0)
    /// Posted when the thread's core returns.
    let returned = UnsafeMutablePointer<sem_t>.allocate(capacity: 1)

    init() { sem_init(returned, 0, 0) }

    deinit {
      sem_destroy(returned)
      returned.deallocate()
    }
  }

  /// Changes whenever a thread may have to move or admit a core.
  let version = Atomic<Int>(0)
  private let target: Atomic<Int>
  private let isFrozen = Atomic<Bool>(false)
  private let started = Atomic<Int>(0)
  private let away = Atomic<Int>(0)
  private let moves = Atomic<Int>(0)
  private let hosts: Mutex<[Host]>
  private let slots: [Slot]

  init(cores: Int) {
    target = Atomic(cores)
    hosts = Mutex(Array(repeating: Host(), count: cores))
    slots = (0..<cores).map { _ in Slot() }
  }

  // MARK: The plan

  /// The number of threads that should run.
  var threads: Int { isFrozen.load(ordering: .acquiring) ? slots.count : target.load(ordering: .acquiring) }

  /// Changes the plan, unless another thread has done so. Returns whether the threads need to be woken.
  func setThreads(_ count: Int, from current: Int) -> Bool {
    guard count != current, started.load(ordering: .acquiring) == slots.count, !isFrozen.load(ordering: .acquiring),
      target.compareExchange(expected: current, desired: count, ordering: .acquiringAndReleasing).exchanged
    else { return false }
    version.add(1, ordering: .releasing)
    return true
  }

  /// Sends all cores home for good.
  func freeze() {
    isFrozen.store(true, ordering: .releasing)
    version.add(1, ordering: .releasing)
  }

  func setThreadTime(_ time: UInt64, of thread: Int) { slots[thread].threadTime.store(time, ordering: .relaxed) }

  var threadTimes: [UInt64] { slots.map { $0.threadTime.load(ordering: .relaxed) } }

  // MARK: Moves

  /// Returns whether this thread was the last to start.
  func start(_ thread: Int) -> Bool {
    hosts.withLock { $0[thread].isOpen = true }
    return started.add(1, ordering: .acquiringAndReleasing).newValue == slots.count
  }

  /// Closes a thread to guests, and reserves a place for its core on `host`, if any. Fails while the thread has guests
  /// or the host is not open.
  func close(_ thread: Int, movingTo host: Int?) -> Bool {
    hosts.withLock { hosts in
      guard hosts[thread].guestCount == 0, host.map({ hosts[$0].isOpen }) ?? true else { return false }
      hosts[thread].isOpen = false
      if let host { hosts[host].guestCount += 1 }
      return true
    }
  }

  /// Hands a detached core to the host that `close` has reserved, and blocks its home thread until it returns.
  func visit(_ host: Int, with arrival: Arrival, wakeHost: () -> Void) {
    let home = arrival.driver.pointee.index
    hosts.withLock { $0[host].arrivals.append(arrival) }
    version.add(1, ordering: .releasing)
    countMove(away: 1)
    wakeHost()
    while sem_wait(slots[home].returned) != 0 {}
    hosts.withLock { $0[home].isOpen = true }
    countMove(away: -1)
  }

  func takeArrivals(at host: Int) -> [Arrival] { hosts.withLock { exchange(&$0[host].arrivals, with: []) } }

  /// Returns a detached guest to its home thread.
  func sendHome(_ core: Int, from host: Int) {
    hosts.withLock { $0[host].guestCount -= 1 }
    sem_post(slots[core].returned)
  }

  private func countMove(away change: Int) {
    away.add(change, ordering: .relaxed)
    moves.add(1, ordering: .relaxed)
  }

  func metricsText() -> String {
    """
    # HELP kvd_threads Threads that currently run cores.
    # TYPE kvd_threads gauge
    kvd_threads \(slots.count - away.load(ordering: .relaxed))
    # HELP kvd_core_moves_total Moves of a core from one thread to another.
    # TYPE kvd_core_moves_total counter
    kvd_core_moves_total \(moves.load(ordering: .relaxed))

    """
  }
}
