/// The counters of one core: plain integers that only its own thread writes. Another core that serves `/metrics` asks
/// for them by mail and adds them up.
package struct Metrics: ~Copyable {
  /// Upper bounds of the latency buckets in nanoseconds, a 1-2.5-5 ladder from 10 us to 10 s.
  package static let bounds: [UInt64] = [
    10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000, 10_000_000, 25_000_000,
    50_000_000, 100_000_000, 250_000_000, 500_000_000, 1_000_000_000, 2_500_000_000, 5_000_000_000, 10_000_000_000,
  ]
  /// The number of latency buckets, including the unbounded one.
  package static let bucketCount = bounds.count + 1
  static let statusClasses = 6

  /// Counters beside those per route, in the order of the values' layout.
  package enum Counter: Int, CaseIterable {
    case connectionsOpened, connectionsClosed, receivedBytes, sentBytes, badRequests, timeouts
    case forwarded, overloaded, refusedKeys, deltas, failedDeltas, turns, framesReceived, framesSent, badFrames
    case parked, readsParked, held, unknown, relayed, granted, relayRetries, wrongOwner
    case linksOpened, linksLost, linksFailed
    case jobs, jobsRepeated
  }

  /// Per route: `statusClasses` request counts, the buckets, and the sum of the latencies in nanoseconds.
  private static var routeStride: Int { statusClasses + bucketCount + 1 }
  /// The number of words in `values`.
  package static var valueCount: Int { Route.allCases.count * routeStride + Counter.allCases.count }

  /// All values in one flat piece of memory, so that it can be mailed and added up as it is.
  package let values: UnsafeMutablePointer<UInt64>
  /// Requests answered in this turn, per route, whose latency is taken when the turn ends.
  private let turn: UnsafeMutablePointer<UInt32>
  private var turnTotal: UInt32 = 0
  /// The most processor time that one turn has taken, in nanoseconds.
  package var longestTurn: UInt64 = 0

  package init() {
    values = .allocate(capacity: Self.valueCount)
    values.initialize(repeating: 0, count: Self.valueCount)
    turn = .allocate(capacity: Route.allCases.count)
    turn.initialize(repeating: 0, count: Route.allCases.count)
  }

  deinit {
    values.deallocate()
    turn.deallocate()
  }

  /// Adds to a plain counter.
  @inline(__always) package mutating func count(_ counter: Counter, _ amount: Int = 1) {
    values[Route.allCasesCount &* Self.stride &+ counter.rawValue] &+= UInt64(truncatingIfNeeded: amount)
  }

  /// What a plain counter stands at.
  package func value(_ counter: Counter) -> UInt64 { values[Route.allCasesCount * Self.stride + counter.rawValue] }

  /// Counts an answer that is given within the turn its request came in.
  @inline(__always) package mutating func answered(_ route: Route, _ status: Status) {
    values[Int(route.rawValue) &* Self.stride &+ Self.statusClass(status)] &+= 1
    turn[Int(route.rawValue)] &+= 1
    turnTotal &+= 1
  }

  /// Counts so many of them.
  @inline(__always) package mutating func answered(_ route: Route, _ status: Status, times: UInt32) {
    values[Int(route.rawValue) &* Self.stride &+ Self.statusClass(status)] &+= UInt64(times)
    turn[Int(route.rawValue)] &+= times
    turnTotal &+= times
  }

  /// Counts an answer that took longer than a turn.
  package mutating func answered(_ route: Route, _ status: Status, nanoseconds: UInt64) {
    values[Int(route.rawValue) &* Self.stride &+ Self.statusClass(status)] &+= 1
    observe(Int(route.rawValue), nanoseconds, times: 1)
  }

  /// Whether answers wait for their latency.
  package var hasTurn: Bool { turnTotal > 0 }

  /// Gives the answers of this turn their latency: from the turn's start, when the bytes were picked up, to its end.
  package mutating func endTurn(nanoseconds: UInt64) {
    var route = 0
    while turnTotal > 0 {
      let times = turn[route]
      if times > 0 {
        observe(route, nanoseconds, times: UInt64(times))
        turn[route] = 0
        turnTotal &-= times
      }
      route &+= 1
    }
  }

  private mutating func observe(_ route: Int, _ nanoseconds: UInt64, times: UInt64) {
    let base = route &* Self.stride &+ Self.statusClasses
    let bucket = Self.bounds.firstIndex { nanoseconds <= $0 } ?? Self.bounds.count
    values[base &+ bucket] &+= times
    values[base &+ Self.bounds.count &+ 1] &+= nanoseconds &* times
  }

  @inline(__always) private static func statusClass(_ status: Status) -> Int {
    status.isSuccess ? 2 : !status.isError ? 3 : !status.isServerError ? 4 : 5
  }

  // Constants of the hot path, folded by the compiler where the computed forms above aren't.
  @inline(__always) private static var stride: Int { 6 + 20 + 1 }

  /// The constants agree with what they were derived from.
  package static func checkInvariants() {
    precondition(stride == routeStride && Route.allCasesCount == Route.allCases.count, "metrics layout")
  }

  /// Where a route's requests of a status class (2 for 2xx) lie in the values.
  package static func requestIndex(_ route: Route, _ statusClass: Int) -> Int {
    Int(route.rawValue) * stride + statusClass
  }

  /// Where a route's answers in a bucket lie.
  package static func bucketIndex(_ route: Route, _ bucket: Int) -> Int {
    Int(route.rawValue) * stride + statusClasses + bucket
  }

  /// Where the sum of a route's latencies in nanoseconds lies.
  package static func sumIndex(_ route: Route) -> Int { Int(route.rawValue) * stride + statusClasses + bucketCount }

  /// Where a plain counter lies.
  package static func counterIndex(_ counter: Counter) -> Int { Route.allCasesCount * stride + counter.rawValue }

  /// The plain counters as `/metrics` names them.
  package static let described: [(Counter, String, String)] = [
    (.connectionsOpened, "kvd_connections_opened_total", "Connections accepted."),
    (.connectionsClosed, "kvd_connections_closed_total", "Connections closed."),
    (.receivedBytes, "kvd_received_bytes_total", "Bytes received from clients."),
    (.sentBytes, "kvd_sent_bytes_total", "Bytes sent to clients."),
    (.badRequests, "kvd_bad_requests_total", "Malformed requests."),
    (.timeouts, "kvd_timeouts_total", "Connections closed after a timeout."),
    (.forwarded, "kvd_forwarded_total", "Operations forwarded to another core of this node."),
    (.overloaded, "kvd_overloaded_total", "Operations rejected because a queue was full."),
    (.refusedKeys, "kvd_idempotency_refusals_total", "Writes rejected for lack of memory for their results."),
    (.deltas, "kvd_deltas_total", "Records sent to replicas without the bytes that those already had."),
    (.failedDeltas, "kvd_delta_failures_total", "Such records that this node had to request whole."),
    (.framesReceived, "kvd_frames_received_total", "Binary protocol frames received."),
    (.framesSent, "kvd_frames_sent_total", "Binary protocol frames sent."),
    (.badFrames, "kvd_bad_frames_total", "Binary protocol connections closed after a protocol error."),
    (.parked, "kvd_writes_parked_total", "Writes that waited for replication."),
    (.readsParked, "kvd_reads_parked_total", "Reads that waited for other nodes."),
    (
      .held, "kvd_operations_held_total",
      "Operations that waited for their partition's owner to become available."
    ),
    (.unknown, "kvd_unknown_total", "Operations that timed out with an unknown result (504)."),
    (.relayed, "kvd_relayed_total", "Operations forwarded to the partition's owner."),
    (
      .granted, "kvd_relayed_answered_early_total",
      "Forwarded writes that this node confirmed as soon as its own copy had them."
    ),
    (
      .relayRetries, "kvd_relay_retries_total",
      "Forwarded operations that were retried because the other node did not execute them."
    ),
    (
      .wrongOwner, "kvd_wrong_owner_total",
      "Operations from other nodes rejected because this node does not own the partition."
    ),
    (.linksOpened, "kvd_links_opened_total", "Links to other nodes established."),
    (.linksLost, "kvd_links_lost_total", "Links to other nodes lost."),
    (.linksFailed, "kvd_links_failed_total", "Failed attempts to connect to another node."),
    (.jobs, "kvd_jobs_total", "Jobs accepted for workers."),
    (.jobsRepeated, "kvd_jobs_repeated_total", "Jobs reassigned because a worker timed out."),
    (.turns, "kvd_turns_total", "Event loop iterations, over all cores."),
  ]
}

extension Route {
  @inline(__always) static var allCasesCount: Int { 13 }
}
