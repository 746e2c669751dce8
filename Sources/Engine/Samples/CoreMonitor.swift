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

  /// Has a core without links or other cores check again, since it may have links now.
  package mutating func resume() {
    if deadline == .max { (deadline, earliest) = (0, 0) }
  }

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
    if links.all.isEmpty, heartbeats.count < 2 {
      (deadline, earliest) = (.max, .max)
    } else {
      let period = links.all.isEmpty ? CoreMonitor.idlePeriod : min(ping, CoreMonitor.idlePeriod)
      deadline = min(next, now + period)
      earliest = min(deadline, now + period / 2)
    }
    var found = LocalFaults(links: bad, stalledCores: stalled)
    // What happens right after this core was delayed says nothing about its links.
    if stalls.total(since: now - min(now, 4 * ping)) < ping { found.traffic = CoreMonitor.traffic(of: links, shard) }
    defer { faults = found }
    return found != faults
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

  /// Between the heartbeats of a node without links.
  private static var idlePeriod: UInt64 { 1_000_000_000 }
}

extension Link {
  fileprivate var isMonitored: Bool { isWanted && address != .none }
}
