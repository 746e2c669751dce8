import Reactor

/// The main function of a core's home thread: runs its `CoreGroup`, and moves cores as `CorePlacement` plans.
struct LoopThread: ~Copyable {
  private let shared: SharedState
  private let placement: CorePlacement
  private let index: Int
  private let cores: Int
  private let policy: ThreadScaler.Policy
  private var group: CoreGroup
  private var scaler: ThreadScaler
  private var balancer = ShardBalancer()
  /// The version of the placement that this thread has last acted on, and the number of threads that it planned.
  private var version = 0
  private var threads: Int
  /// Suspended guests, and the host for which the thread's own core is suspended.
  private var departing: [CoreGroup.Driver] = []
  private var destination: Int?
  /// When to continue an unfinished move (monotonic nanoseconds); `.max` if there is none.
  private var retryTime = UInt64.max

  /// Runs until the node has stopped.
  static func run(_ driver: consuming CoreDriver, _ shared: SharedState) {
    let own = CoreGroup.Driver.allocate(capacity: 1)
    own.initialize(to: driver)
    var thread = LoopThread(own, shared)
    thread.run()
    shared.keysAtEnd.add(own.pointee.keyCount, ordering: .acquiringAndReleasing)
    own.deinitialize(count: 1)
    own.deallocate()
  }

  private init(_ own: CoreGroup.Driver, _ shared: SharedState) {
    (self.shared, placement, index) = (shared, shared.placement, own.pointee.index)
    (cores, threads, policy) = (shared.settings.cores, shared.settings.cores, shared.settings.threads)
    group = CoreGroup(host: own, cores: cores)
    scaler = ThreadScaler(cores: cores)
  }

  private mutating func run() {
    // Loops with different backends cannot share a thread.
    if policy == .all || group.host.pointee.loop.options.backend != shared.backend { placement.freeze() }
    if placement.start(index) { setThreads(1) }
    repeat {
      group.runRound(latest: retryTime)
      guard cores > 1 else { continue }
      if let reading = group.timer.reading.take() { scale(reading) }
      if retryTime != .max || placement.version.load(ordering: .acquiring) != version { move() }
    } while !(group.host.pointee.isDone && destination == nil && placement.close(index, movingTo: nil))
  }

  @inline(never)
  private mutating func scale(_ reading: ThreadScaler.Reading) {
    placement.setThreadTime(reading.threadTime, of: index)
    if index == 0, balancer.isDue(now: reading.now) {
      let weight: Int = balancer.review(shared.connectionPlan, threadTimes: placement.threadTimes, now: reading.now)
      shared.transfers.shardWeight.store(weight, ordering: .relaxed)
    }
    guard policy == .auto else {
      if index == 0, retryTime == .max { setThreads(.random(in: 1...cores)) }
      return
    }
    if group.members.count > 1, let count = scaler.grow(from: threads, reading) { return setThreads(count) }
    guard index == 0, scaler.isReviewDue(now: reading.now) else { return }
    setThreads(
      scaler.review(
        threads: threads, threadTimes: placement.threadTimes,
        connections: shared.connections.load(ordering: .relaxed), now: reading.now))
  }

  private func setThreads(_ count: Int) {
    guard placement.setThreads(count, from: threads) else { return }
    for waker in shared.wakers { waker.wake() }
  }

  /// Takes the next steps towards the plan. A move that has begun is completed even if the plan has changed.
  @inline(never)
  private mutating func move() {
    version = placement.version.load(ordering: .acquiring)
    if exchange(&threads, with: placement.threads) != threads { scaler.postponeReview() }
    for arrival in placement.takeArrivals(at: index) { group.admit(arrival.driver) }
    sendGuestsHome()
    if destination == nil, index >= threads, placement.close(index, movingTo: index % threads) {
      destination = index % threads
      group.host.pointee.loop.suspend()
    }
    if let host = destination, group.host.pointee.loop.isDetached {
      placement.visit(host, with: .init(driver: group.host)) { shared.wakers[host].wake() }
      group.resume()
      scaler.restart()
      (destination, retryTime) = (nil, 0)
      return
    }
    let isSettled = departing.isEmpty && destination == nil && index < threads
    retryTime = isSettled ? .max : Clock.monotonic() + 1_000_000
  }

  private mutating func sendGuestsHome() {
    for guest in group.members
    where guest != group.host && guest.pointee.index % threads != index && !departing.contains(guest) {
      guest.pointee.loop.suspend()
      departing.append(guest)
    }
    for guest in departing where guest.pointee.loop.isDetached {
      departing.removeAll { $0 == guest }
      group.release(guest)
      scaler.restart()
      placement.sendHome(guest.pointee.index, from: index)
    }
  }
}
