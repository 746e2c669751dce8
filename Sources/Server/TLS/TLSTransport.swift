import Basics
import Engine
import Glibc
import Reactor
import TLS
import Wire

/// Encrypts a core's connections, between its loop and its engine. The engine sees only plaintext.
///
/// The core offers each event and effect to the transport first, and handles it as usual if the transport declines.
/// The article on TLS in the engine's documentation explains the design.
struct TLSTransport: ~Copyable {
  let shared: SharedState
  let options: TLSOptions
  /// False if the node has neither a certificate nor a cluster key; the core then bypasses the transport.
  let isEnabled: Bool
  /// The managed connections, by socket index.
  var connections: [TLSConnection?] = []
  var serverContext: TLSContext?
  /// Whether all members support encrypted links.
  var clusterSupportsTLS = false
  var arena = PlaintextArena()
  /// Connections whose handshake has work to do. Each is queued at most once.
  var newHandshakes: ArraySlice<TLSConnection> = []
  var urgentHandshakes: ArraySlice<TLSConnection> = []
  /// Plain links that have yet to send their upgrade marker.
  var pendingUpgrades: [TLSConnection] = []
  /// The start of this turn, and the next check for timeouts, in monotonic nanoseconds.
  var now: UInt64 = 0
  var nextSweep = UInt64.max
  /// No timeout is later than this, once the node is stopping.
  var stopDeadline = UInt64.max
  /// When the current period of the log's rate limit ends, and the lines that it still permits.
  var logBudget: (until: UInt64, lines: Int) = (0, 0)

  init(_ shared: SharedState) {
    self.shared = shared
    options = shared.settings.tls
    isEnabled = options.isEnabled
    serverContext = options.certificates?.context
  }

  /// When the transport needs a turn, in monotonic nanoseconds.
  var deadline: UInt64 {
    guard newHandshakes.isEmpty, urgentHandshakes.isEmpty else { return 0 }
    return pendingUpgrades.isEmpty ? nextSweep : min(nextSweep, now + 5_000_000)
  }

  /// Call before the turn's events.
  mutating func beginTurn(now: UInt64, _ loop: inout Loop, _ core: inout Core) {
    self.now = now
    arena.reset()
    if !pendingUpgrades.isEmpty { continueUpgrades(&loop, &core) }
  }

  /// Call after the turn's events, before the engine ends its turn.
  mutating func endEvents(_ loop: inout Loop, _ core: inout Core) {
    if !newHandshakes.isEmpty || !urgentHandshakes.isEmpty { runHandshakes(&loop, &core) }
    if now >= nextSweep { sweep(&loop, &core) }
  }

  @inline(__always)
  func find(_ index: Int) -> TLSConnection? { index < connections.count ? connections[index] : nil }

  mutating func insert(_ connection: TLSConnection) {
    while connections.count <= connection.socket.index { connections.append(nil) }
    connections[connection.socket.index] = connection
  }

  // MARK: Events

  /// Takes over an accepted connection if it may use TLS. Returns false if it goes to the engine directly.
  mutating func accept(_ socket: SocketID, isPeerPort: Bool, isBeyondLimit: Bool, from address: PeerAddress) -> Bool {
    guard isPeerPort || serverContext != nil else { return false }
    let connection = TLSConnection(socket, isPeerPort ? .peerPort : .httpPort, .detecting)
    connection.isBeyondLimit = isBeyondLimit
    connection.address = address
    insert(connection)
    let limits = shared.settings.limits
    setTimeout(isBeyondLimit ? limits.lingerTimeout : isPeerPort ? limits.headTimeout : limits.idleTimeout, connection)
    return true
  }

  /// Returns false if the core must handle the event.
  @inline(__always)
  mutating func handle(_ event: UnsafePointer<Event>, _ loop: inout Loop, _ core: inout Core) -> Bool {
    guard let connection = find(event.pointee.socket.index), connection.socket == event.pointee.socket else {
      return false
    }
    return handle(event, connection, &loop, &core)
  }

  private mutating func handle(
    _ event: UnsafePointer<Event>, _ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core
  ) -> Bool {
    switch event.pointee.kind {
    case .received:
      received(UnsafeRawBufferPointer(start: event.pointee.bytes, count: event.pointee.count), connection, &loop, &core)
    case .sent: sent(connection, &loop, &core)
    case .ended: ended(connection, &loop, &core)
    case .failed: close(connection, &loop, &core, isRefused: event.pointee.code == ECONNREFUSED)
    case .connected where connection.state == .connecting:
      connection.state = .handshaking
      schedule(connection)
    case .closed:
      connection.state = .closed
      count(connection, in: nil)
      connections[connection.socket.index] = nil
      return false
    default: return false
    }
    return true
  }

  private mutating func received(
    _ bytes: UnsafeRawBufferPointer, _ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core
  ) {
    switch connection.state {
    case .established:
      connection.session!.receive(bytes)
      decrypt(connection, &loop, &core)
    case .plainClient: core.receive(connection.id, bytes.baseAddress!, bytes.count)
    case .plainLink, .upgrading:
      core.receive(connection.id, bytes.baseAddress!, bytes.count)
      if core.connections.takeUpgradeMarker(connection.id) { receivedUpgradeMarker(connection, &loop, &core) }
    case .detecting: detect(bytes, connection, &loop, &core)
    case .handshaking:
      connection.backlog += bytes
      schedule(connection)
      pauseIfBacklogged(connection, &loop)
    case .connecting, .probe, .rejecting, .closed: break
    }
  }

  /// Passes all plaintext to the engine. Nothing is held back, so `pause` needs no special treatment.
  mutating func decrypt(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    let session = connection.session!
    do throws(TLSError) {
      while session.hasInput {
        let buffer = connection.loan ?? arena.reserve()
        let count = try session.read(into: buffer)
        guard count > 0 else { break }
        if connection.loan == nil { arena.commit(count) }
        connection.loan = nil
        core.receive(connection.id, buffer.baseAddress!, count)
      }
    } catch {
      return fail(connection, error, &loop, &core)
    }
    if session.hasOutput { flush(connection, &loop, &core) }
    if session.isClosedByPeer { reportEnd(connection, &core) }
  }

  private mutating func sent(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    guard connection.isSending else {
      core.sent(connection.id)
      // A busy link has an empty output queue only at this moment.
      if connection.state == .plainLink, !pendingUpgrades.isEmpty { continueUpgrades(&loop, &core) }
      return
    }
    connection.isSending = false
    connection.session?.chunkSent()
    if connection.completesEngineSend { core.sent(connection.id) }
    connection.completesEngineSend = false
    flush(connection, &loop, &core)
  }

  private mutating func ended(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    connection.hasReceivedEnd = true
    switch connection.state {
    case .established, .plainClient, .plainLink, .probe: reportEnd(connection, &core)
    // The backlog may hold the end of the handshake, and requests.
    case .handshaking where connection.isQueued && connection.session != nil: break
    case .detecting where !connection.backlog.isEmpty && connection.origin == .peerPort && !connection.startsWithTLS:
      // A truncated HELLO: the engine says so.
      handOver(connection, connection.backlog, as: .probe, &core)
      reportEnd(connection, &core)
    case .handshaking, .detecting, .connecting, .upgrading, .rejecting: close(connection, &loop, &core)
    case .closed: break
    }
  }

  func reportEnd(_ connection: TLSConnection, _ core: inout Core) {
    guard !connection.hasReportedEnd else { return }
    connection.hasReportedEnd = true
    connection.loan = nil
    core.ended(connection.id)
  }

  // MARK: Effects

  /// Returns false if the core must carry out the effect.
  @inline(__always)
  mutating func handle(_ effect: Effect, _ loop: inout Loop, _ core: inout Core) -> Bool {
    switch effect {
    case .send(let id, let bytes, let count, let isAwaited):
      guard let connection = encrypted(id) else { return false }
      send(.init(start: bytes, count: count), .init(start: nil, count: 0), isAwaited, connection, &loop, &core)
    case .sendPair(let id, let head, let count, let tail, let tailCount, let isAwaited):
      guard let connection = encrypted(id) else { return false }
      send(.init(start: head, count: count), .init(start: tail, count: tailCount), isAwaited, connection, &loop, &core)
    case .receive(let id, let memory, let count):
      guard let connection = encrypted(id), connection.state != .upgrading else { return false }
      connection.loan = UnsafeMutableRawBufferPointer(start: memory, count: count)
    case .shutdownWrite(let id):
      guard let connection = encrypted(id) else { return false }
      connection.session!.close()
      connection.wantsShutdown = true
      flush(connection, &loop, &core)
    case .abort(let id):
      find(Int(id.index))?.state = .closed
      return false
    case .close(let id):
      if let connection = find(Int(id.index)) { willClose(connection, &loop) }
      return false
    default: return false
    }
    return true
  }

  @inline(__always)
  private func encrypted(_ id: ConnectionID) -> TLSConnection? {
    guard let connection = find(Int(id.index)), connection.session != nil else { return nil }
    return connection
  }

  private mutating func send(
    _ head: UnsafeRawBufferPointer, _ tail: UnsafeRawBufferPointer, _ isAwaited: Bool, _ connection: TLSConnection,
    _ loop: inout Loop, _ core: inout Core
  ) {
    guard connection.state != .closed else { return }
    connection.session!.enqueue(head, tail)
    connection.isEngineSendAwaited = isAwaited
    flush(connection, &loop, &core)
  }

  mutating func flush(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    guard connection.state != .closed else { return }
    do throws(TLSError) { try connection.flush(&loop) } catch {
      log(.notice, "TLS connection failed", error.description, connection, loop)
      close(connection, &loop, &core)
    }
  }

  /// Sends close_notify if the socket takes it at once.
  private func willClose(_ connection: TLSConnection, _ loop: inout Loop) {
    if connection.state == .established, !connection.isSending {
      connection.session!.close()
      try? connection.flush(&loop)
    }
    connection.state = .closed
  }

  // MARK: Ending

  /// Closes a connection; through the engine, if it knows the connection.
  func close(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core, isRefused: Bool = false) {
    guard connection.state != .closed else { return }
    connection.state = .closed
    if connection.isKnownToEngine {
      core.failed(connection.id, isRefused: isRefused)
    } else {
      loop.close(connection.socket)
    }
  }

  /// Gives connections that the engine does not know yet a moment to get that far, so that it can tell them to go
  /// elsewhere. Call when the core stops accepting.
  mutating func beginShutdown() {
    stopDeadline = now + 500_000_000
    for case let connection? in connections where !connection.isKnownToEngine { setTimeout(500, connection) }
  }

  /// Whether the engine does not know some open connection. Scans all connections.
  var hasUnopenedConnections: Bool { connections.contains { $0?.isKnownToEngine == false } }

  /// Logs a TLS error, sends the alert, and closes the connection.
  mutating func fail(_ connection: TLSConnection, _ error: TLSError, _ loop: inout Loop, _ core: inout Core) {
    let isHandshake = connection.state != .established
    if isHandshake { shared.tls.handshakeFailures.add(1, ordering: .relaxed) }
    log(.notice, isHandshake ? "TLS handshake failed" : "TLS connection failed", error.description, connection, loop)
    guard connection.isKnownToEngine else { return reject(connection, &loop, &core) }
    connection.session?.discardPlaintext()
    try? connection.flush(&loop)
    close(connection, &loop, &core)
  }

  /// Sends the remaining output, and closes when the peer does. Closing with unread input would reset the connection,
  /// and the peer might not see the reason.
  mutating func reject(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    connection.state = .rejecting
    connection.backlog = []
    connection.wantsShutdown = true
    setTimeout(connection.hasReceivedEnd ? 0 : shared.settings.limits.lingerTimeout, connection)
    flush(connection, &loop, &core)
  }

  mutating func setTimeout(_ milliseconds: Int, _ connection: TLSConnection) {
    connection.deadline = min(stopDeadline, now + UInt64(milliseconds) * 1_000_000)
    nextSweep = min(nextSweep, max(connection.deadline, now + Self.sweepInterval))
  }

  /// The least time between two checks for timeouts, in nanoseconds.
  private static var sweepInterval: UInt64 { 250_000_000 }

  private mutating func sweep(_ loop: inout Loop, _ core: inout Core) {
    var next = UInt64.max
    for case let connection? in connections where connection.state != .closed {
      if now >= connection.deadline { timeOut(connection, &loop, &core) }
      if connection.state != .closed { next = min(next, connection.deadline) }
    }
    nextSweep = max(next, now + Self.sweepInterval)
  }

  private mutating func timeOut(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    if connection.state == .handshaking || connection.startsWithTLS {
      shared.tls.handshakeFailures.add(1, ordering: .relaxed)
      log(.notice, "TLS handshake failed", "the handshake timed out", connection, loop)
    } else if connection.state == .detecting, connection.origin == .peerPort {
      connection.sendPlain(Preface.close(connection.isBeyondLimit ? .overloaded : .timeout), &loop)
      return reject(connection, &loop, &core)
    }
    close(connection, &loop, &core)
  }

  // MARK: Reporting

  /// Moves a connection to another gauge.
  func count(_ connection: TLSConnection, in gauge: TLSConnection.Gauge?) {
    for (gauge, change) in [(connection.gauge, -1), (gauge, 1)] {
      switch gauge {
      case .encryptedClients: shared.tls.encryptedClients.add(change, ordering: .relaxed)
      case .plainClients: shared.tls.plainClients.add(change, ordering: .relaxed)
      case .encryptedLinks: shared.tls.encryptedLinks.add(change, ordering: .relaxed)
      case .plainLinks: shared.tls.plainLinks.add(change, ordering: .relaxed)
      case nil: break
      }
    }
    connection.gauge = gauge
  }

  /// Logs at most ten lines in ten seconds, because anyone who reaches the node can cause them.
  mutating func log(
    _ level: LogLevel, _ message: String, _ reason: String, _ connection: TLSConnection, _ loop: borrowing Loop
  ) {
    if now >= logBudget.until { logBudget = (now + 10_000_000_000, 10) }
    guard logBudget.lines > 0 else { return }
    logBudget.lines -= 1
    let address = loop.peerAddress(connection.socket).map { "\($0)" } ?? "unknown"
    shared.log.write(level, message, [("type", "TLS"), ("reason", reason), ("address", address)])
  }
}
