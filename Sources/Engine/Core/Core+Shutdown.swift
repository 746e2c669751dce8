import Basics
import Topology

// The way down. A client that keeps its connection can't know that the node goes down before an answer tells it
// (`Connection: close`): what it has sent by then is answered. Other nodes and clients of the binary protocol are told
// the last request that was executed, and send what came behind it elsewhere.

/// How far a node that goes down has come.
struct Shutdown {
  /// Idle connections are closed as well.
  var closesIdle = false
  /// Until when clients of idle connections have time to ask once more (monotonic nanoseconds).
  var graceEnd: UInt64 = 0
  /// Bytes that the core had received when its last turn ended, and how many turns that bring some are waited for.
  var received: UInt64?
  var turns = 64
  /// When the core wants a turn for it, or looks again whether anybody is there (monotonic nanoseconds).
  var deadline = UInt64.max
  /// When a client of HTTP last asked a node for data that leaves (monotonic nanoseconds).
  var askedAt: UInt64 = 0
  /// When a core that leaves says again what others have yet to take (monotonic nanoseconds).
  var nextReport: UInt64 = 0
  var waits = ShutdownWaits()
  static var interval: UInt64 { 5_000_000 }

  /// Whether new HTTP connections are still served, by relaying their requests to the nodes that remain.
  var servesNewClients: Bool { graceEnd != 0 && !closesIdle }
}

extension Core {
  /// No new requests: the node is going down.
  package var isShuttingDown: Bool { shard.isShuttingDown }
  /// Whether idle connections are closed as well, since what came before the end has been read.
  package var closesIdle: Bool { shutdown.closesIdle }

  /// Marks a request as its connection's last one, and notes that clients still come if it is one for data: probes come
  /// until the end.
  @inline(never)
  mutating func endBehind(
    _ request: UnsafeMutablePointer<BatchEntry>, _ connection: UnsafeMutablePointer<Connection>,
    _ path: UnsafeRawBufferPointer
  ) {
    request.pointee.keepAlive = false
    connection.pointee.isLast = true
    guard isWindingDown else { return }
    if case .endpoint(let endpoint) = Resource.route(path, endpointTable), !endpoint.pointee.concernsKeys { return }
    shutdown.askedAt = monotonic
  }

  /// Stops taking requests: connections are closed after their last answer, idle ones when nothing is left to read.
  /// Where other nodes go on, clients have `limits.leaveGrace` to ask once more and hear that they should go there.
  package mutating func beginShutdown() {
    guard !isShuttingDown else { return }
    runBatch()
    shard.isShuttingDown = true
    operations.queue.shutDown()
    shutdown.graceEnd = shard.cluster.isLeaving ? monotonic + UInt64(limits.leaveGrace) * 1_000_000 : 0
    if !closesIdle { shutdown.deadline = 0 }  // else everything was closed at once
    endClusterWait()
    forEachConnection { core, connection in
      guard connection.pointee.state == .open else { return }
      if connection.pointee.stream != 0 { return core.cancelStream(connection) }
      // What comes behind the last request that was executed is sent elsewhere by those who sent it.
      if core.link(of: connection) == nil && connection.pointee.client != .http { core.leave(connection) }
    }
  }

  /// An idle connection may have a request in its socket that nobody would answer any more. So idle ones are closed
  /// behind a turn that began after the shutdown and brought nothing; once per turn.
  mutating func lookForLast() {
    let received = shard.metrics.value(.receivedBytes)
    defer { shutdown.received = received }
    if connections.isAccepting, shutdown.servesNewClients {
      // The grace period starts after the last connection was accepted.
      shutdown.graceEnd = monotonic + UInt64(limits.leaveGrace) * 1_000_000
      shutdown.deadline = monotonic + Shutdown.interval
      return
    }
    if monotonic < shutdown.graceEnd {
      guard monotonic >= shutdown.deadline else { return }
      shutdown.deadline = min(shutdown.graceEnd, monotonic + Shutdown.interval)
      if hasClients() { return }
      shutdown.graceEnd = 0
    }
    shutdown.deadline = 0
    shutdown.turns -= 1
    guard received == shutdown.received || shutdown.turns == 0 else { return }
    shutdown.closesIdle = true
    shutdown.deadline = .max
    forEachConnection { core, connection in
      guard connection.pointee.state == .open, connection.pointee.client == .http else { return }
      let isIdle = connection.pointee.phase == .idle && connection.pointee.input.isEmpty
      if isIdle && connection.pointee.output.isEmpty { core.close(connection) }
    }
  }

  /// Whether somebody has a connection for HTTP that may bring another request.
  private mutating func hasClients() -> Bool {
    var found = false
    forEachConnection { _, connection in
      guard connection.pointee.state == .open, connection.pointee.client == .http else { return }
      if !connection.pointee.isLast { found = true }
    }
    return found
  }

  /// Returns this core's data at risk while its node is leaving; nil if the last report is too recent.
  package mutating func takeDeparture() -> Departure? {
    guard shard.cluster.isLeaving, monotonic >= shutdown.nextReport else { return nil }
    shutdown.nextReport = monotonic + Departure.interval
    return Departure(shard, askedAt: shutdown.askedAt)
  }

  /// Closes what is left when a shutdown has waited long enough.
  package mutating func closeAll() {
    shutdown.closesIdle = true
    shutdown.deadline = .max
    forEachConnection { core, connection in
      if connection.pointee.state != .closing { core.close(connection) }
    }
  }
}
