import Journal

/// What the server's journal thread is.
final class JournalDriver: JournalChannel, @unchecked Sendable {
  var queue: JournalQueue
  /// When the worker's next step is, and before when it can take none.
  var wake = UInt64.max
  var busyUntil: UInt64 = 0
  var isClosing = false

  init(shards: Int, memory: Int) {
    queue = JournalQueue(shards: shards, memory: memory)
    queue.wakeWorker()
  }

  func update(_ body: (inout JournalQueue) -> Void) { body(&queue) }
}

extension World {
  /// Wakes those for whom the journal's queue has something.
  mutating func deliverJournalWakeUps(_ number: Int) {
    guard let driver = hosts[number].machine?.disk?.journal else { return }
    let (wakesWorker, shards) = driver.queue.takeWakeUps()
    if wakesWorker { wakeJournal(number, at: now + 1_000) }
    for shard in shards { wake(number, shard, at: now + 1_000) }
  }

  mutating func wakeJournal(_ number: Int, at time: UInt64) {
    guard let driver = hosts[number].machine?.disk?.journal else { return }
    var time = max(time, driver.busyUntil, hosts[number].pausedUntil)
    if let hung = hosts[number].disk?.hung, hung.contains(time) { time = hung.upperBound }
    guard time < driver.wake else { return }
    driver.wake = time
    queue.push(.journal, at: time, host: number)
  }

  mutating func runJournal(_ event: Event) {
    let number = Int(event.host)
    guard let thread = hosts[number].machine?.disk, let driver = thread.journal, driver.wake == event.time,
      let disk = hosts[number].disk
    else { return }
    driver.wake = .max
    guard !disk.hung.contains(now), now >= hosts[number].pausedUntil else { return wakeJournal(number, at: now) }
    let clock = hosts[number].clock(now)
    let due = thread.worker.journal!.step(now: clock)
    if disk.hasLostPower { return failPower() }
    driver.busyUntil = now + disk.takeElapsed()
    if due != .max { wakeJournal(number, at: now + 1_000 + due - min(due, clock)) }
    deliverJournalWakeUps(number)
  }

  /// Has the journal of a process that ends synced. Returns whether the process may exit.
  mutating func closeJournal(_ number: Int, _ machine: Machine) -> Bool {
    guard let driver = machine.disk?.journal, driver.queue.isOpen, now < machine.stopDeadline else { return true }
    guard (0..<machine.count).allSatisfy({ machine.cores[$0].isJournalDrained }) else { return false }
    if !exchange(&driver.isClosing, with: true) { driver.queue.send(.close) }
    deliverJournalWakeUps(number)
    return driver.queue.status.isClosed
  }
}
