import Topology
import Wire

/// A member's part of failure detection: which of its cores' observations count, and when to send them to the leader.
struct FaultReporter: Sendable {
  /// As the cores reported them.
  var observed = LocalFaults()
  /// The same without links to members that answer no datagrams either: leases deal with those.
  private(set) var current = LocalFaults()
  /// When each of those members was last seen unhealthy.
  private var unhealthyAt: [NodeID: UInt64] = [:]
  private var losses = LossDetector()
  private var nextReport: UInt64 = 0
  private var drainedUntil: UInt64 = 0

  /// Whether there is nothing to report and nothing to withdraw.
  var isIdle: Bool { observed.isEmpty && observed.traffic.isEmpty && current.isEmpty }

  /// Takes the leader's request to turn clients away. It is repeated while it holds, and must outlast an election.
  mutating func drain(_ settings: ClusterSettings, _ now: UInt64) { drainedUntil = now + 10 * settings.faultReport }

  /// Updates `current`. Returns whether a report is due: at once after a change, and periodically while faults last.
  mutating func update(_ settings: ClusterSettings, _ now: UInt64, isUnhealthy: (NodeID) -> Bool) -> Bool {
    var next = LocalFaults(stalledCores: observed.stalledCores)
    var recent: [NodeID: UInt64] = [:]
    var links = observed.links
    for node in observed.traffic.timedOut { recent[node] = isUnhealthy(node) ? now : unhealthyAt[node] }
    let timedOut = observed.traffic.timedOut.filter { recent[$0] == nil }
    for node in losses.update(delayed: observed.traffic.delayed, timedOut: timedOut, now: now)
    where !settings.has(.toleratesLossyLinks) && !links.contains(where: { $0.node == node && $0.isDead }) {
      links = (links.filter { $0.node != node } + [.init(node: node, isFailed: true, isSlow: true)]).sorted {
        $0.node < $1.node
      }
    }
    for var link in links {
      recent[link.node] = isUnhealthy(link.node) ? now : unhealthyAt[link.node]
      if let time = recent[link.node] {
        if time == now { continue }
        // After a complete outage, datagrams get through before the links have reconnected.
        if now < time + settings.reconnectGrace { (link.isFailed, link.isSlow) = (false, false) }
      }
      next.links.append(link)
    }
    unhealthyAt = recent
    next.isDrained = now < drainedUntil && !next.links.isEmpty
    guard next != current || (!next.isEmpty || !observed.traffic.isEmpty) && now >= nextReport else { return false }
    current = next
    nextReport = now + settings.faultReport
    return true
  }
}

/// The reports that the leader has received recently.
struct FaultReports: Sendable {
  private var reports: [NodeID: (report: FaultReport, expiry: UInt64)] = [:]

  var isEmpty: Bool { reports.isEmpty }

  subscript(node: NodeID) -> FaultReport? { reports[node]?.report }

  /// Replaces a member's report. Several of its repetitions may be lost before it expires.
  mutating func note(_ report: FaultReport, of node: NodeID, _ settings: ClusterSettings, _ now: UInt64) {
    reports[node] = report.isEmpty ? nil : (report, now + 5 * settings.faultReport)
  }

  mutating func expire(_ now: UInt64) {
    if !reports.isEmpty { reports = reports.filter { now < $0.value.expiry } }
  }
}

/// The links that were reported in the last minute. A lossy node's links fail one at a time, and one of them alone
/// does not tell which end is at fault.
struct RecentFaults: Sendable {
  /// For each member, when its link to each other member was last bad or delayed.
  private var links: [NodeID: [NodeID: UInt64]] = [:]
  /// When a link of each member was last reported as failed, not merely suspected.
  private var failedAt: [NodeID: UInt64] = [:]
  /// For each member, when it last reported its link to each other member as slow or lossy without being overloaded.
  private var slowAt: [NodeID: [NodeID: UInt64]] = [:]

  private static var memory: UInt64 { 60_000 * ClusterSettings.millisecond }
  /// As long as it can take to detect a slow link.
  private static var slowMemory: UInt64 { 30_000 * ClusterSettings.millisecond }

  mutating func note(_ report: FaultReport, of node: NodeID, _ topology: Topology, _ now: UInt64) {
    let failed = report.failed + report.slow + report.behind
    for (position, slot) in (failed + report.suspected + report.delayed).map(Int.init).enumerated() {
      guard slot < topology.members.count, let other = topology.members[slot]?.id else { continue }
      if position < failed.count { (failedAt[node], failedAt[other]) = (now, now) }
      links[node, default: [:]][other] = now
      links[other, default: [:]][node] = now
    }
    for slot in report.slow.map(Int.init) where !report.isSaturated && slot < topology.members.count {
      if let other = topology.members[slot]?.id { slowAt[node, default: [:]][other] = now }
    }
  }

  /// The links of each member that have recently been slow or lossy. They look sound whenever they have no load.
  func slowLinks(_ now: UInt64) -> [NodeID: [NodeID]] {
    slowAt.mapValues { $0.compactMap { now < $0.value + Self.slowMemory ? $0.key : nil } }
  }

  /// The number of members to which a member has had a bad link.
  func peers(of node: NodeID, _ now: UInt64) -> Int { links[node]?.values.count { now < $0 + Self.memory } ?? 0 }

  func hasFailedLink(_ node: NodeID, _ now: UInt64) -> Bool { failedAt[node].map { now < $0 + Self.memory } ?? false }

  /// Forgets former members.
  mutating func keep(_ isMember: (NodeID) -> Bool) {
    failedAt = failedAt.filter { isMember($0.key) }
    links = links.filter { isMember($0.key) }.mapValues { $0.filter { isMember($0.key) } }
    slowAt = slowAt.filter { isMember($0.key) }.mapValues { $0.filter { isMember($0.key) } }
  }
}
