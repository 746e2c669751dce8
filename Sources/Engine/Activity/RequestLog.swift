import Basics
import Wire

/// What delayed a request. The names appear in `/v1/top`, and the numbers are sent between nodes.
package enum Delay: UInt8 {
  /// Nothing, or nothing known.
  case none
  /// The client took long to send the body.
  case client
  /// A thread of this node was busy, or the request was queued behind others.
  case node
  /// The node that owns the partition.
  case owner
  /// The partition had no owner that accepted requests.
  case failover
  /// Other copies had to confirm, or this node's copy had to catch up.
  case replicas
  /// A worker of a handler.
  case worker
}

/// A slow or failed request.
package struct RequestEvent {
  /// The cluster's time when it ended, in milliseconds since 1970.
  package var time: UInt64
  package var node: NodeID
  package var client: PeerAddress
  package var route: Route
  package var target: RequestTarget
  /// 0 if it is unknown.
  package var status: UInt16
  package var milliseconds: UInt64
  package var delay: Delay
  /// The error message. Only fixed messages are kept, because others may quote a value.
  package var message: [UInt8] = []
}

/// One core's latest slow requests, or its latest failed ones. It records a few per second, so that an outage neither
/// slows the node down further nor replaces the history at once.
struct RequestLog {
  /// Oldest first.
  private(set) var events: [RequestEvent] = []
  /// The number of requests in each of the last seconds, recorded or not.
  private var counts = [(second: UInt64, count: Int)](repeating: (0, 0), count: Limits.activitySeconds)
  /// The statuses and the longest duration of the events of the current second.
  private var statuses: [UInt16] = []
  private var longest: UInt64 = 0

  /// Counts a request, and returns whether to record it. Half of each second's quota is reserved for requests whose key
  /// is known. A new status or a much longer duration may exceed the quota.
  mutating func admit(status: UInt16, milliseconds: UInt64, hasKey: Bool, second: UInt64) -> Bool {
    let index = Int(second % UInt64(Limits.activitySeconds))
    if counts[index].second != second { (counts[index], statuses, longest) = ((second, 0), [], 0) }
    counts[index].count += 1
    let quota = Limits.eventsPerSecond
    let isUnusual = milliseconds > 2 * longest || !statuses.contains(status)
    guard statuses.count < (isUnusual ? 2 * quota : hasKey ? quota : quota / 2) else { return false }
    statuses.append(status)
    longest = max(longest, milliseconds)
    return true
  }

  mutating func record(_ event: RequestEvent) {
    if events.count == Limits.keptEvents { events.removeFirst() }
    events.append(event)
  }

  /// The number of requests in the last `Limits.activitySeconds`.
  func recentCount(second: UInt64) -> Int {
    counts.reduce(0) { $0 + ($1.second + UInt64(Limits.activitySeconds) > second ? $1.count : 0) }
  }
}

/// What a core records about requests for `/v1/top`.
struct Activity: ~Copyable {
  private let anchor = Anchor()
  var sampler: RequestSampler
  var slow = RequestLog()
  var failed = RequestLog()
  /// `Limits.slowRequest` in nanoseconds.
  let threshold: UInt64

  init(_ limits: Limits, seed: UInt64) {
    sampler = RequestSampler(seed: seed)
    threshold = UInt64(limits.slowRequest) * 1_000_000
  }

  /// Whether a request belongs in either log.
  @inline(__always)
  func isNotable(_ status: Status, nanoseconds: UInt64) -> Bool { nanoseconds >= threshold || status.isFailure }
}

extension Status {
  /// Whether it is an error, other than those that correct programs cause all the time.
  @inline(__always) var isFailure: Bool {
    isError && self != .notFound && self != .conflict && self != .conditionFailed && self != .wrongOwner
  }
}
