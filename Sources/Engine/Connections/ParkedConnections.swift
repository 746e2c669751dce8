import Basics

/// The connections whose input waits for a turn with budget, in their order of arrival.
///
/// A report takes as long as thousands of requests for keys, so reports have a queue of their own. The two queues go
/// first in alternate turns.
struct ParkedConnections {
  private var queue: ArraySlice<ConnectionID> = []
  /// Those that were skipped because of `BurstLimit`. They are older than all in `queue`.
  private var skipped: ArraySlice<ConnectionID> = []
  /// The one that got only the rest of a turn's budget. It is next, since a split pipeline costs additional sends.
  private var interrupted: ConnectionID?
  /// Those whose next request is a report, and the bytes of these requests.
  private var reports: ArraySlice<(id: ConnectionID, bytes: Int)> = []
  private(set) var reportBytes: Int = 0
  private var areReportsFirst: Bool = false
  /// How many have been added since `endTurn`.
  private var arrivals: Int = 0
  private var isServing: Bool = false

  /// Arrivals in one turn that suggest a backlog in the kernel. The event loop takes about 32 events per turn.
  private static var crowd: Int { 8 }

  /// Whether new input with much work, or a new report, would overtake a parked connection.
  @inline(__always) var areWaiting: Bool { !isServing && !(queue.isEmpty && skipped.isEmpty && interrupted == nil) }
  var areReportsWaiting: Bool { !isServing && !reports.isEmpty }

  /// Whether the waiting reports may take tens of milliseconds or more.
  var hasManyReports: Bool { reports.count >= 64 }

  /// Whether `next` may return a connection.
  func isDue(_ bursts: BurstLimit) -> Bool {
    !queue.isEmpty || !reports.isEmpty || !bursts.isReached && (!skipped.isEmpty || interrupted != nil)
  }

  mutating func append(_ id: ConnectionID) {
    queue.append(id)
    arrivals += 1
  }

  mutating func append(report id: ConnectionID, bytes: Int) {
    reports.append((id, bytes))
    (arrivals, reportBytes) = (arrivals + 1, reportBytes + bytes)
  }

  /// Returns false if this turn should only read. Parking a request is much cheaper than serving it, and short requests
  /// may be queued behind a crowd in the kernel. A connection is parked only once, so the crowd ends.
  mutating func beginServing() -> Bool {
    isServing = arrivals < Self.crowd
    if isServing { areReportsFirst.toggle() }
    return isServing
  }

  mutating func endTurn() { (arrivals, isServing) = (0, false) }

  /// Removes the connection whose turn has come.
  mutating func next(_ bursts: BurstLimit, isBursty: (ConnectionID) -> Bool) -> ConnectionID? {
    if areReportsFirst, !reports.isEmpty { return nextReport() }
    guard bursts.isReached else { return interrupted.take() ?? skipped.popFirst() ?? queue.popFirst() ?? nextReport() }
    while let id: ConnectionID = queue.popFirst() {
      guard isBursty(id) else { return id }
      skipped.append(id)
    }
    return nextReport()
  }

  private mutating func nextReport() -> ConnectionID? {
    guard let (id, bytes) = reports.popFirst() else { return nil }
    reportBytes -= bytes
    return id
  }

  /// Moves a connection to the front, if it has just been parked again.
  mutating func continueFirst(_ id: ConnectionID) {
    if interrupted == nil, queue.last == id { interrupted = queue.removeLast() }
  }
}
