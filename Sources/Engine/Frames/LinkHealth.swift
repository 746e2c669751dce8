import Basics
import Wire

/// Whether a link carries data, as opposed to being connected. Times are monotonic milliseconds.
///
/// A path that drops large packets (an MTU black hole) lets greetings and pings through. So after a link was lost it
/// counts as working again only when a probe has arrived: a burst of pings that is larger than a jumbo frame.
struct LinkHealth {
  /// While the link has to prove itself: when it last worked, and how many bytes it has received since it reconnected.
  private(set) var unprovenSince: UInt64?
  private var provenBytes = 0
  /// Whether a probe is to be sent, and when the last one was.
  private(set) var wantsProbe = false
  private var probedAt: UInt64?
  /// Whether the last attempt to connect was refused.
  var isRefused = false
  /// When the oldest ping without a response was sent. All earlier bytes may still be in transit.
  private(set) var unansweredSince: UInt64?

  /// When a response to a ping was last delayed as if by a retransmission, and when silence last ended a connection.
  private(set) var delayedAt: UInt64?
  private(set) var timedOutAt: UInt64?
  private var shortestRoundTrip = UInt64.max
  var rate = LinkRate()

  /// A little less than Linux's minimum retransmission timeout.
  private static var retransmissionDelay: UInt64 { 180 }
  /// Pings in a probe: 12 KiB.
  static var probePings: Int { 512 }
  /// Received bytes that count as progress even if they complete no frame. It is more than pings ever add up to, so a
  /// frame with a corrupted length does not keep a link alive.
  static var progressBytes: Int { 4 << 10 }
  /// How many other links are probed when one stops responding, and how often each is at most. If they fail as well,
  /// this node is the culprit.
  static var probedNeighbours: Int { 4 }
  private static var probeInterval: UInt64 { 10_000 }

  /// - Parameter heard: when the link last received something.
  mutating func lost(wasUp: Bool, heard: UInt64) {
    if wasUp, unprovenSince == nil { unprovenSince = heard }
    isRefused = false
    provenBytes = 0
    unansweredSince = nil
  }

  mutating func timedOut(now: UInt64) { timedOutAt = now }

  mutating func connected(skipsProbe: Bool) {
    isRefused = false
    if skipsProbe { unprovenSince = nil }
    wantsProbe = unprovenSince != nil
  }

  mutating func received(_ count: Int) {
    guard unprovenSince != nil else { return }
    provenBytes += count
    if provenBytes >= 2 * LinkHealth.progressBytes { unprovenSince = nil }
  }

  /// Requests a probe unless there was one recently.
  mutating func requestProbe(now: UInt64) {
    if probedAt.map({ now >= $0 + LinkHealth.probeInterval }) ?? true { wantsProbe = true }
  }

  /// Records that a ping or the probe is sent now. Returns the number of pings to write.
  mutating func ping(now: UInt64) -> Int {
    unansweredSince = unansweredSince ?? now
    guard wantsProbe else { return 1 }
    (wantsProbe, probedAt) = (false, now)
    return LinkHealth.probePings
  }

  /// Takes the response to the ping that was sent at `time`; the newest one was sent at `latest`.
  mutating func pong(of time: UInt64, latest: UInt64, now: UInt64) {
    guard let since = unansweredSince, time >= since else { return }
    let roundTrip = now - min(now, time)
    shortestRoundTrip = min(shortestRoundTrip, roundTrip)
    if roundTrip >= shortestRoundTrip + LinkHealth.retransmissionDelay { delayedAt = now }
    unansweredSince = time >= latest ? nil : time
  }
}

extension Link {
  /// When the link last carried data without falling behind, or was created.
  func lastWorking(_ shard: borrowing Shard) -> UInt64 {
    if let since = health.unprovenSince { return since }
    guard let since = health.unansweredSince, shard.judgesLinkRates else { return heard }
    return min(heard, max(since + UInt64(shard.limits.linkPing), busyAt))
  }

  /// Whether what was sent is still in transit behind earlier data, or the responses are.
  func isCongested(_ limits: borrowing Limits, now: UInt64) -> Bool {
    guard let since = health.unansweredSince else { return false }
    return now >= since + UInt64(limits.linkPing) / 2
  }

  /// While any long value is arriving, the results of reads may be queued behind it at their owner.
  func extendReads(_ pending: inout PostponedOperations, to deadline: UInt64, _ peer: UnsafePointer<PeerState>) {
    let isPaused = pausedValue != nil || peer.pointee.pausedLong != nil || peer.pointee.pausedRecord != nil
    guard value != nil || peer.pointee.isInValue || isPaused else { return }
    for case let frame? in flight + Array(longWaits.values) {
      for entry in UnsafeBufferPointer(start: frame.pointee.entries, count: frame.pointee.count) where !entry.isDone {
        if pending.find(entry.token)?.pointee.kind.isWrite == false { pending.extend(entry.token, to: deadline) }
      }
    }
  }

  /// When the next ping is due. A link that sends data pings although it hears the other node, to measure congestion.
  func pingTime(hasSent: Bool, _ limits: borrowing Limits) -> UInt64 {
    if health.wantsProbe { return 0 }
    return (hasSent || operations > 0 ? max(since, pinged) : max(heard, pinged)) + UInt64(limits.linkPing)
  }
}

extension Shard {
  /// `StallHistory.deadline` of this core, in milliseconds.
  func deadline(_ timeout: Int, after start: UInt64) -> UInt64 {
    turn.stalls.deadline(UInt64(timeout) * 1_000_000, after: start * 1_000_000) / 1_000_000
  }

  /// Whether a link can fail by being too slow. Older nodes do not report that one is busy.
  var judgesLinkRates: Bool {
    limits.linkMinimumRate > 0 && cluster.permits(.faultReports) && !has(.toleratesSlowLinks)
  }

  /// The members with which this node must have no connection. They may have epochs and records of another branch.
  var excludedMembers: Set<NodeID> { has(.linksExcludedMembers) ? [] : cluster.view?.topology?.excluded ?? [] }

  /// Whether a bug of the links is planted.
  @inline(__always) func has(_ bug: LinkBug) -> Bool {
    #if DEBUG
      switch bug {
      case .skipsLinkProbe: return configuration.mutation == .skipsLinkProbe
      case .ignoresSlowProgress: return configuration.mutation == .ignoresSlowProgress
      case .sendsValuesWhole: return configuration.mutation == .sendsValuesWhole
      case .toleratesSlowLinks: return configuration.mutation == .toleratesSlowLinks
      case .linksExcludedMembers: return configuration.mutation == .linksExcludedMembers
      }
    #else
      return false
    #endif
  }

  /// The cases of `ReplicationMutation` that concern links. That type exists in debug builds only.
  enum LinkBug { case skipsLinkProbe, ignoresSlowProgress, sendsValuesWhole, toleratesSlowLinks, linksExcludedMembers }
}

extension Connections {
  /// Writes a PING or PONG.
  mutating func writeSignal(
    _ kind: FrameKind, id: UInt64, to connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard
  ) {
    let peer = connection.pointee.peer!
    let hasSent = peer.pointee.hasSent
    let chunk = reserve(connection, FrameLayout.headCount)
    FrameLayout.seal(chunk.end, length: FrameLayout.headCount, kind, id: id, peer.pointee.outgoing)
    didWriteFrame(connection, chunk, FrameLayout.headCount, &shard)
    peer.pointee.hasSent = hasSent && kind == .pong
  }
}
