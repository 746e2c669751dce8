import Basics
import Topology
import Wire

/// One core's check of its own links and of the other cores' progress. The core's driver owns it, and shares the time
/// of each check with the other cores as this core's heartbeat. Times are monotonic nanoseconds.
///
/// Only time in which this core ran counts; see `StallHistory`.
package struct CoreMonitor: Sendable {
  /// When the next check is due.
  package private(set) var deadline: UInt64 = 0
  /// From when a core that is awake anyway checks, which saves it a wake-up.
  package private(set) var earliest: UInt64 = 0
  /// The result of the last check.
  package private(set) var faults = LocalFaults()

  package init() {}

  /// Has the core check in this turn, since a new view may have changed its links and its copies.
  package mutating func resume() { earliest = 0 }

  /// Checks, and returns whether `faults` has changed.
  ///
  /// - Parameter heartbeats: when each core last checked.
  mutating func check(_ links: borrowing LinkTable, heartbeats: [UInt64], _ shard: borrowing Shard) -> Bool {
    let (now, own) = (shard.monotonic, shard.index)
    let ping = UInt64(shard.limits.linkPing) * 1_000_000
    // A link that stays silent is reconnected first, which repairs a single bad connection.
    let suspectAfter = 2 * ping * UInt64(shard.cluster.node.timeoutScale)
    let failAfter = UInt64(shard.limits.linkSilence) * 1_000_000 + ping
    let stallAfter = max(failAfter, CoreMonitor.idlePeriod * 5 / 2)
    let (start, stalls) = (shard.turn.startedAt ?? now, shard.turn.stalls)
    var next = UInt64.max
    func hasPassed(_ limit: UInt64, since time: UInt64) -> Bool {
      let end = stalls.deadline(limit, after: max(time, start))
      if now < end { next = min(next, end) }
      return now >= end
    }
    let stalled = heartbeats.indices.filter { $0 != own && hasPassed(stallAfter, since: heartbeats[$0]) }
    var bad: [LocalFaults.Link] = []
    for link in links.all where link.pointee.isMonitored {
      let time = link.pointee.lastWorking(shard) * 1_000_000
      guard hasPassed(suspectAfter, since: time) else { continue }
      let (isFailed, health) = (hasPassed(failAfter, since: time), link.pointee.health)
      let isSlow = isFailed && !hasPassed(failAfter, since: (health.unprovenSince ?? link.pointee.heard) * 1_000_000)
      bad.append(.init(node: link.pointee.node, isFailed: isFailed, isRefused: health.isRefused, isSlow: isSlow))
    }
    let resources = CoreMonitor.resources(links, shard)
    let monitored: Int = links.all.count { $0.pointee.isMonitored }
    if shard.cluster.view?.progress.wasReady == false, resources.linked.count < monitored {
      next = min(next, now + CoreMonitor.joiningPeriod)
    }
    if links.all.isEmpty, heartbeats.count < 2 {
      (deadline, earliest) = (.max, .max)
    } else {
      let period = links.all.isEmpty ? CoreMonitor.idlePeriod : min(ping, CoreMonitor.idlePeriod)
      deadline = min(next, TimerGrid.align(now + period, period: period))
      earliest = min(deadline, now + period / 2)
    }
    var found = LocalFaults(links: bad, stalledCores: stalled)
    found.resources = resources
    // What happens right after this core was delayed says nothing about its links.
    if stalls.total(since: now - min(now, 4 * ping)) < ping { found.traffic = CoreMonitor.traffic(of: links, shard) }
    defer { faults = found }
    return found != faults
  }

  private static func resources(_ links: borrowing LinkTable, _ shard: borrowing Shard) -> LocalFaults.Resources {
    var resources = LocalFaults.Resources()
    for link in links.all where link.pointee.isWanted && link.pointee.state == .up {
      resources.linked.insert(link.pointee.node)
    }
    guard shard.index == 0, let view = shard.cluster.view, !view.progress.wasReady, let topology = view.topology,
      let own = topology.slot(of: view.identity.id)
    else { return resources }
    var sizes: [Int] = []
    for partition in shard.partitions where topology.partitions[partition].synced.contains(own) {
      sizes.append(shard.store.liveBytes(of: PartitionID(UInt16(partition))))
    }
    resources.partitionBytes = sizes.isEmpty ? nil : sizes.sorted()[sizes.count / 2]
    resources.hasFullNode = !shard.fullNodes.current(now: shard.monotonicMilliseconds).isEmpty
    return resources
  }

  private static func traffic(of links: borrowing LinkTable, _ shard: borrowing Shard) -> LocalFaults.Traffic {
    let (now, ping, silence) = (shard.monotonicMilliseconds, UInt64(shard.limits.linkPing), shard.limits.linkSilence)
    func isWithin(_ period: UInt64, _ time: UInt64?) -> Bool { time.map { now < $0 + period } ?? false }
    var traffic = LocalFaults.Traffic()
    var hasDelay = false
    for link in links.all where link.pointee.isMonitored {
      let (node, health) = (link.pointee.node, link.pointee.health)
      let lag = now - min(now, shard.deadline(0, after: health.unansweredSince ?? now))
      let isDelayed = isWithin(2 * ping, health.delayedAt)
      if isDelayed { traffic.delayed.append(node) }
      if isWithin(2 * ping, health.timedOutAt) { traffic.timedOut.append(node) }
      if lag >= UInt64(silence) + 2 * ping, shard.judgesLinkRates { traffic.behind.append(node) }
      let (isTimely, rate) = (lag < ping && !isDelayed, health.rate.value(now: now))
      traffic.totalRate += max(rate.sent, rate.received)
      if isTimely { traffic.timelyRate += rate.received } else { traffic.delayedRate += rate.received }
      if !isTimely { hasDelay = true }
      if !isTimely, link.pointee.busyAt > 0, isWithin(UInt64(silence), link.pointee.busyAt) {
        traffic.isSaturated = true
      }
    }
    if !hasDelay { (traffic.totalRate, traffic.timelyRate) = (0, 0) }
    return traffic
  }

  /// Between the checks of a node that needs more links to become ready.
  private static var joiningPeriod: UInt64 { 25_000_000 }
  /// Between the heartbeats of a node without links.
  private static var idlePeriod: UInt64 { 1_000_000_000 }
}

extension Link {
  fileprivate var isMonitored: Bool { isWanted && address != .none }
}
