import Basics
import Wire

// Records the requests of clients for `/v1/top`. A relayed request is only recorded by the node that its client uses.
extension Shard {
  /// Offers a batch of requests to the sampler. `request` is only called for those that are chosen.
  @inline(__always)
  package mutating func sample(_ count: Int, _ request: (Int) -> SampledRequest?) {
    if activity.sampler.count(count, now: monotonic) { takeSamples(count, request) }
  }

  @inline(never)
  private mutating func takeSamples(_ count: Int, _ request: (Int) -> SampledRequest?) {
    while let (index, weight) = activity.sampler.choose(among: count, now: monotonic) {
      guard let request = request(index), !request.connection.pointee.isNode else { continue }
      activity.sampler.add(
        request.key, request.route, isWrite: request.isWrite, bytes: request.bytes,
        from: request.connection.pointee.address, weight: weight, now: monotonic)
    }
  }

  /// Records a request for which `Activity.isNotable` holds.
  @inline(never)
  mutating func record(
    _ result: OperationResult, _ route: Route, nanoseconds: UInt64, on connection: UnsafeMutablePointer<Connection>,
    hasKey: Bool = true, target: () -> RequestTarget
  ) {
    guard route != .probe, !connection.pointee.isNode else { return }
    let (status, milliseconds, second) = (result.status.code, nanoseconds / 1_000_000, monotonic / 1_000_000_000)
    let isSlow = nanoseconds >= activity.threshold
    // Status pages wait for every node, so `kvd top` would fill the log with its own requests.
    let asSlow =
      isSlow && route != .status
      && activity.slow.admit(status: status, milliseconds: milliseconds, hasKey: hasKey, second: second)
    let asFailed =
      result.status.isFailure
      && activity.failed.admit(status: status, milliseconds: milliseconds, hasKey: hasKey, second: second)
    guard asSlow || asFailed else { return }
    // An HTTP connection enters its idle phase when a body is complete.
    let sinceBody = monotonicMilliseconds - connection.pointee.phaseStart
    let wasUploading = connection.pointee.peer == nil && sinceBody < milliseconds / 2
    var delay = result.delay
    if isSlow, wasUploading { delay = .client } else if isSlow, delay == .none { delay = .node }
    let event = RequestEvent(
      time: wall, node: cluster.node, client: connection.pointee.address, route: route,
      target: hasKey ? target() : RequestTarget(), status: status, milliseconds: milliseconds, delay: delay,
      message: result.fixedMessage)
    if asSlow { activity.slow.record(event) }
    if asFailed { activity.failed.record(event) }
  }

  /// Records the response that is about to fill a gap, if it is slow or a failure.
  @inline(__always)
  mutating func record(
    _ result: @autoclosure () -> OperationResult, in gap: UnsafeMutablePointer<Chunk>,
    of connection: UnsafeMutablePointer<Connection>, isFailure: Bool = false
  ) {
    guard isFailure || monotonic &- gap.pending.pointee.started >= activity.threshold else { return }
    recordPending(result(), gap.pending, connection)
  }

  @inline(never)
  private mutating func recordPending(
    _ result: OperationResult, _ pending: UnsafePointer<PendingResponse>, _ connection: UnsafeMutablePointer<Connection>
  ) {
    let (request, names) = (pending.pointee, UnsafeRawPointer(pending + 1))
    record(
      result, request.route, nanoseconds: request.isLongPoll ? 0 : monotonic &- request.started, on: connection,
      hasKey: request.nameCount > 0 || request.key.count > 0
    ) {
      let log = UnsafeRawBufferPointer(start: names, count: Int(request.nameCount))
      return log.isEmpty ? request.key.target(in: names) : RequestTarget(log: log)
    }
  }

  /// Records the sampled requests of a slow turn. The engine reads no clock, so it cannot tell which was the cause.
  @inline(never)
  mutating func recordSlowTurn(nanoseconds: UInt64) {
    let (milliseconds, second) = (nanoseconds / 1_000_000, monotonic / 1_000_000_000)
    for sample in activity.sampler.samples(since: monotonic).samples
    where activity.slow.admit(status: 0, milliseconds: milliseconds, hasKey: true, second: second) {
      activity.slow.record(
        RequestEvent(
          time: wall + milliseconds, node: cluster.node, client: sample.client, route: sample.route,
          target: activity.sampler.target(of: sample),
          status: 0, milliseconds: milliseconds, delay: .node))
    }
  }
}

/// What the sampler keeps of a request.
package struct SampledRequest {
  let key: KeyRef
  let route: Route
  let isWrite: Bool
  let bytes: Int
  let connection: UnsafeMutablePointer<Connection>

  /// Nil for an operation that addresses no key, map or log.
  package init?(_ operation: UnsafePointer<Operation>, on connection: UnsafeMutablePointer<Connection>) {
    let kind = operation.pointee.kind
    guard kind.route != .status else { return nil }
    let bytes = operation.pointee.body.count + (operation.pointee.isStaged ? operation.pointee.staged!.filled : 0)
    self.init(Operation.shownKey(operation), kind.route, writing: kind.isWrite ? bytes : nil, on: connection)
  }

  /// - Parameter bytes: nil for a read.
  package init(_ key: KeyRef, _ route: Route, writing bytes: Int?, on connection: UnsafeMutablePointer<Connection>) {
    (self.key, self.route, self.connection) = (key, route, connection)
    (isWrite, self.bytes) = (bytes != nil, bytes ?? 0)
  }
}

extension Operation {
  /// An operation's key or log; only its map if its key is a placeholder, a prefix or the type of a job.
  @inline(__always)
  static func shownKey(_ operation: UnsafePointer<Operation>) -> KeyRef {
    let (kind, key) = (operation.pointee.kind, operation.pointee.key)
    if kind.isOrdered && kind != .batch || kind.route == .log { return key }
    return .wholeMap(UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
  }
}

extension KeyRef {
  /// A map without a key, for a `RequestTarget`. It cannot be looked up.
  static func wholeMap(_ name: UnsafeRawBufferPointer) -> KeyRef {
    let start = name.baseAddress ?? UnsafeRawPointer(logMark.utf8Start)
    return KeyRef(map: start, mapCount: name.count, key: start, keyCount: 0, hash: 0)
  }
}

extension UnsafeMutablePointer where Pointee == Chunk {
  /// Keeps a request's key in its gap, in case the response is slow or a failure.
  @inline(__always) func keep(_ key: KeyRef) { pending.pointee.key = CopiedKey(key, to: pending + 1) }
}

extension Connection {
  /// Whether the other side is a node of the cluster.
  @inline(__always) var isNode: Bool { peer.map { $0.pointee.isNode || $0.pointee.link >= 0 } ?? false }
}

extension OperationResult {
  /// The error message, unless it may quote a value. Those of other nodes are recognized by their prefixes.
  fileprivate var fixedMessage: [UInt8] {
    let isRelayed = status.isServerError && !showsValue && (value.starts("Not applied: ") || value.starts("Unknown: "))
    return isRelayed ? Array(value.prefix(300)) : Array(problem.message)
  }

  /// The same result, marked with what it waited for.
  @inline(never)
  func delayed(by reason: WaitReason) -> OperationResult {
    var result = self
    switch reason {
    case .concern, .copy, .granted, .read, .revision, .copies: result.delay = .replicas
    case .relay: result.delay = .owner
    case .owner: result.delay = .failover
    case .worker: result.delay = .worker
    case .message: break
    }
    return result
  }
}
