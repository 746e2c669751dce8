import Basics
import ServerWire
import Topology
import Wire

/// The time by which values and idempotency keys expire. It runs with the monotonic clock, so setting the machine's
/// clock does not affect it.
///
/// A node's time is the latest that any node of its cluster has reported (Lamport 1978, "Physical Clocks"). Delayed
/// messages and stopped clocks both make a report too early, never too late. Before the first report, and so in a
/// cluster of feature level 0, the node uses the machine's time.
///
/// If the clocks of a majority stop while another node is cut off, that node returns with a later time. Adopting it
/// would cut short every time to live that was granted meanwhile. So a leader begins a new *timeline* when it continues
/// without having heard from everybody. Reports of older timelines are ignored, and their senders step back.
package struct ClusterClock: Equatable, Sendable {
  /// Another clock that gains more nanoseconds than this in one step suggests that the monotonic clock was stopped.
  private static let pauseThreshold: Int64 = ClockLag.pauseThreshold * 1_000_000

  /// The cluster time and the machine's time, each minus the monotonic time, in nanoseconds.
  package private(set) var offset: Int64
  private var wallOffset: Int64
  /// The latest time in a beacon that this clock did not follow, minus the monotonic time.
  private var beaconOffset: Int64 = .min
  /// The cluster whose time this is; nil while it is the machine's.
  private(set) var cluster: ClusterID?
  /// The number of the timeline that this clock follows. It is 0 below feature level 4.
  package private(set) var timeline: UInt32 = 0

  /// - Parameter wall: the machine's time, in milliseconds since 1970.
  init(wall: UInt64, now: UInt64) {
    wallOffset = Int64(bitPattern: wall &* ClusterSettings.millisecond &- now)
    offset = wallOffset
  }

  /// The cluster time at `now`, in milliseconds since 1970.
  package func time(_ now: UInt64) -> UInt64 { nanoseconds(now) / ClusterSettings.millisecond }

  func nanoseconds(_ now: UInt64) -> UInt64 { now &+ UInt64(bitPattern: offset) }

  /// How far the machine's time is ahead of the cluster time, in milliseconds.
  package var error: Int64 { (wallOffset &- offset) / 1_000_000 }

  /// The most nanoseconds by which the machine's time may be ahead of the monotonic time without suggesting a pause.
  package var wallOffsetLimit: Int64 { wallOffset &+ Self.pauseThreshold }

  /// Takes the machine's time, in milliseconds since 1970. Returns whether it suggests a pause.
  mutating func observe(wall: UInt64, now: UInt64) -> Bool {
    let limit = wallOffsetLimit
    wallOffset = ClusterClock(wall: wall, now: now).wallOffset
    if cluster == nil { offset = wallOffset }
    return wallOffset > limit
  }

  /// Takes the time that a node of `source` has reported, in nanoseconds. Returns whether it suggests a pause.
  ///
  /// - Parameter sentAfter: a recent reading of this node's monotonic clock that precedes the report. Without one, the
  ///   clock stays on its timeline.
  @discardableResult
  mutating func observe(
    _ time: UInt64, timeline reported: UInt32 = 0, of source: ClusterID, sentAfter: UInt64? = nil, now: UInt64
  ) -> Bool {
    guard time <= UInt64(Int64.max) else { return false }
    let gain = Int64(bitPattern: time &- nanoseconds(now))
    let isFirst = exchange(&cluster, with: source) != source
    guard isFirst || reported >= timeline else { return false }
    // An early report may merely have been delayed, but not by more than the time since `sentAfter`.
    let provenLead: Int64 = sentAfter.map { Int64(bitPattern: nanoseconds($0) &- time) } ?? 0
    let isAhead: Bool = reported > timeline && provenLead > Self.pauseThreshold
    if isFirst || sentAfter != nil { timeline = reported }
    if isFirst || isAhead || gain > 0 { offset &+= gain }
    if isFirst || isAhead { beaconOffset = .min }
    return !isFirst && gain > Self.pauseThreshold
  }

  /// Takes a time that this clock must not follow, in nanoseconds. Returns whether it suggests a pause, which it does
  /// once for a clock that stays ahead.
  mutating func compare(with time: UInt64, timeline reported: UInt32, now: UInt64) -> Bool {
    guard reported >= timeline, time <= UInt64(Int64.max) else { return false }
    let (reportedOffset, known): (Int64, Int64) = (Int64(bitPattern: time &- now), max(offset, beaconOffset))
    beaconOffset = max(reportedOffset, known)
    return reportedOffset &- known > Self.pauseThreshold
  }

  /// Joins the timeline of a report that shows this clock not to be ahead, however long the report was delayed.
  fileprivate mutating func join(timeline reported: UInt32, unlessLaterThan time: UInt64, now: UInt64) {
    if Int64(bitPattern: nanoseconds(now) &- time) <= Self.pauseThreshold { timeline = reported }
  }

  /// Joins the timeline of a journal, if it is newer. Its time relies on the machine's clock, so it can only set this
  /// clock back.
  fileprivate mutating func follow(_ journal: JournalTime) {
    guard cluster == journal.cluster, timeline > 0, journal.rank.timeline > timeline else { return }
    let lead: Int64 = journal.clockError &- error
    if lead > JournalTime.precision { (offset, beaconOffset) = (offset &- lead &* 1_000_000, .min) }
    timeline = journal.rank.timeline
  }

  /// Makes this clock's time take precedence over that of nodes which have not heard from it.
  fileprivate mutating func beginTimeline() { if timeline < .max { timeline += 1 } }

  /// Starts the time of a new cluster, which its proposer decides.
  ///
  /// - Parameter time: milliseconds since 1970; nil for the machine's time.
  mutating func found(_ cluster: ClusterID, at time: UInt64?, now: UInt64) {
    observe(time.map { $0 &* 1_000_000 } ?? now &+ UInt64(bitPattern: wallOffset), of: cluster, now: now)
  }

  /// Makes the leader's time that of a cluster that was founded without one.
  mutating func lead(_ cluster: ClusterID) { self.cluster = cluster }

  /// Returns to the machine's time if the reports came from another cluster than the one that the node has joined.
  fileprivate mutating func join(_ cluster: ClusterID) { if self.cluster != cluster { self.cluster = nil } }
}

extension ControlPlane {
  /// Takes the machine's time at `now`, in milliseconds since 1970. It may jump in either direction.
  package func setWall(_ wall: UInt64, now: UInt64) {
    if parts.hasRaft { clock.join(cluster) } else { discovery.clock.observe(wall: wall, now: now) }
    if clock.observe(wall: wall, now: now), parts.hasRaft { parts.raft.dropLeases(now) }
  }

  /// Takes the time in a datagram, if it has one.
  func observeTime(of beacon: Beacon, _ now: UInt64) {
    var suggestsPause: Bool = false
    if let time: UInt64 = beacon.time {
      let sentAfter: UInt64? = beacon.timeline > clock.timeline ? leaseStart(in: beacon.body, now) : nil
      suggestsPause = clock.observe(time, timeline: beacon.timeline, of: beacon.cluster, sentAfter: sentAfter, now: now)
      if beacon.timeline > clock.timeline, case .election(.append) = beacon.body, parts.raft.suspectsPause {
        clock.join(timeline: beacon.timeline, unlessLaterThan: time, now: now)
      }
    } else if beacon.body.kind == .hello, case .hello(let hello) = beacon.body, let time: UInt64 = hello.notes.time {
      // Older versions may round up. Following that would make two nodes push each other forward.
      let reported: UInt64 = (time &- 1) &* ClusterSettings.millisecond
      // A HELLO may come from another branch, whose timelines are unrelated. It sets the time only until Raft does.
      suggestsPause =
        sendsTime
        ? clock.compare(with: reported, timeline: hello.notes.timeline, now: now)
        : clock.observe(reported, of: beacon.cluster, now: now)
    }
    if suggestsPause, parts.hasRaft { parts.raft.dropLeases(now) }
  }

  /// Lets survivors continue the time of this node's journal, if they have missed its timeline. The other nodes learn
  /// of that from this node's messages.
  func followJournalTime() {
    if let journal: JournalTime = journalTime, parts.hasTopology, parts.topology.awaitsAllJournals {
      clock.follow(journal)
    }
  }

  /// The reading of this node's clock from which a message can renew its lease; nil unless it is recent enough for
  /// that. So a node that missed a pause joins a timeline together with a lease, and never while it is down.
  private func leaseStart(in body: BeaconBody, _ now: UInt64) -> UInt64? {
    let start: UInt64 =
      switch body {
      case .election(.append(let request)): request.leaseFrom
      case .election(.appendReply(let reply)): reply.sentAt
      default: 0
      }
    return start > 0 && start <= now && now - start < settings.lease ? start : nil
  }

  /// Begins a timeline if this node leads with a lease. Call it when there is none yet; when the lease begins, as it
  /// does after a suspected pause; and when a member goes down, which would miss a pause that nobody suspects.
  ///
  /// Survivors begin none while they wait for journals, so that they can tell whether those have a newer one. Call it
  /// again when that wait ends.
  func beginTimeline(_ now: UInt64) {
    guard sendsTime, parts.raft.leads(now), parts.raft.holdsLease(now), !parts.topology.awaitsAllJournals else {
      return
    }
    clock.beginTimeline()
    if parts.raft.suspectsPause { parts.raft.confirmResumption(now) }
  }

  private var sendsTime: Bool {
    clock.cluster == cluster && parts.hasTopology && parts.topology.permits(.heartbeatTime)
  }

  /// The time to send with a message. Every message that can renew a lease carries it. So do votes, so that a new
  /// leader has the time of all voters that it can reach before it begins a timeline.
  func timestamp(for message: ElectionMessage, _ now: UInt64) -> UInt64? {
    guard sendsTime else { return nil }
    switch message {
    case .append, .appendReply, .voteRequest, .voteReply: return clock.nanoseconds(now)
    default: return nil
    }
  }
}
