import Basics
import Engine
import Reactor
import TLS

// Detects the protocol of accepted connections, and runs handshakes.
extension TLSTransport {
  /// Nanoseconds of a turn after which no further handshake step starts. A step takes up to a millisecond, so thousands
  /// in one turn would delay leases and elections.
  private static var handshakeBudget: UInt64 { 1_000_000 }
  /// Bytes that may wait for a handshake step before receiving pauses.
  private static var backlogLimit: Int { 32 << 10 }

  // MARK: Detection

  mutating func detect(
    _ bytes: UnsafeRawBufferPointer, _ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core
  ) {
    if connection.backlog.isEmpty, !connection.isBeyondLimit {
      setTimeout(shared.settings.limits.headTimeout, connection)
    }
    connection.backlog += bytes
    switch Preface(connection.backlog, isPeerPort: connection.origin == .peerPort) {
    case .incomplete: break
    case .tls(let offersSharedKey):
      connection.usesSharedKey = offersSharedKey
      // Without a context, the engine explains that the port does not use TLS.
      guard context(for: connection) != nil else { return handOver(connection, connection.backlog, as: .probe, &core) }
      connection.state = .handshaking
      schedule(connection)
      pauseIfBacklogged(connection, &loop)
    case .probe(let request): handOver(connection, request, as: .probe, &core)
    case .invalidFrame: handOver(connection, connection.backlog, as: .probe, &core)
    case .node:
      guard !(clusterSupportsTLS && options.rejectsPlainLinks) else { return rejectPlain(connection, &loop, &core) }
      count(connection, in: .plainLinks)
      handOver(connection, connection.backlog, as: .plainLink, &core)
    case .client:
      guard !options.rejectsPlainClients else { return rejectPlain(connection, &loop, &core) }
      handOver(connection, connection.backlog, as: .plainClient, &core)
      guard serverContext != nil else {
        connections[connection.socket.index] = nil
        return
      }
      count(connection, in: .plainClients)
      shared.tls.plainClientsTotal.add(1, ordering: .relaxed)
    }
  }

  /// Introduces a plain connection to the engine, with the bytes received so far.
  mutating func handOver(
    _ connection: TLSConnection, _ bytes: [UInt8], as state: TLSConnection.State, _ core: inout Core
  ) {
    connection.state = state
    connection.backlog = []
    open(connection, &core)
    var rest = bytes[...]
    while !rest.isEmpty {
      let buffer = arena.reserve()
      let count = min(rest.count, buffer.count)
      rest.withUnsafeBytes { buffer.copyMemory(from: UnsafeRawBufferPointer(rebasing: $0[..<count])) }
      arena.commit(count)
      core.receive(connection.id, buffer.baseAddress!, count)
      rest = rest.dropFirst(count)
    }
  }

  private func open(_ connection: TLSConnection, _ core: inout Core) {
    connection.deadline = .max
    connection.isKnownToEngine = true
    core.opened(
      connection.id, isPeer: connection.origin == .peerPort, isBeyondLimit: connection.isBeyondLimit,
      from: connection.address)
  }

  private mutating func rejectPlain(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    shared.tls.plainRejections.add(1, ordering: .relaxed)
    log(.notice, "rejected a plain connection", "this port requires TLS", connection, loop)
    connection.sendPlain(Preface.rejection(isPeerPort: connection.origin == .peerPort), &loop)
    reject(connection, &loop, &core)
  }

  // MARK: Handshakes

  private func context(for connection: TLSConnection) -> TLSContext? {
    !connection.usesSharedKey ? serverContext : connection.origin == .httpPort ? nil : options.linkContext
  }

  /// Queues a handshake step. Links and handshakes in progress go first: a link must be up within a second, and under
  /// overload it is better to finish some handshakes than to start all.
  mutating func schedule(_ connection: TLSConnection) {
    guard !connection.isQueued else { return }
    connection.isQueued = true
    if connection.usesSharedKey || connection.session != nil {
      urgentHandshakes.append(connection)
    } else {
      newHandshakes.append(connection)
    }
  }

  func pauseIfBacklogged(_ connection: TLSConnection, _ loop: inout Loop) {
    guard connection.backlog.count >= Self.backlogLimit, !connection.isPaused else { return }
    connection.isPaused = true
    loop.pause(connection.socket)
  }

  mutating func runHandshakes(_ loop: inout Loop, _ core: inout Core) {
    let end = Clock.monotonic() + Self.handshakeBudget
    // One new handshake per turn, so that urgent ones cannot starve them.
    var next = newHandshakes.popFirst() ?? urgentHandshakes.popFirst()
    var isFirst = true
    while let connection = next {
      connection.isQueued = false
      if connection.state == .handshaking { step(connection, &loop, &core) }
      next = isFirst ? urgentHandshakes.popFirst() : nil
      isFirst = false
      if next == nil, Clock.monotonic() < end { next = urgentHandshakes.popFirst() ?? newHandshakes.popFirst() }
    }
    // A slice retains the elements that were popped.
    if newHandshakes.startIndex > newHandshakes.count { newHandshakes = ArraySlice(newHandshakes.map { $0 }) }
    if urgentHandshakes.startIndex > urgentHandshakes.count {
      urgentHandshakes = ArraySlice(urgentHandshakes.map { $0 })
    }
  }

  private mutating func step(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    if connection.isPaused { loop.resume(connection.socket) }
    connection.isPaused = false
    let input = connection.backlog
    connection.backlog = []
    input.withUnsafeBytes { bytes in
      do throws(TLSError) {
        let session = if let session = connection.session { session } else { try makeSession(connection) }
        session.receive(bytes)
        try session.handshake()
        if session.isEstablished { establish(connection, &loop, &core) }
      } catch {
        fail(connection, error, &loop, &core)
      }
    }
    flush(connection, &loop, &core)
    guard connection.hasReceivedEnd else { return }
    if connection.state == .established { reportEnd(connection, &core) }
    if connection.state == .handshaking { close(connection, &loop, &core) }
  }

  func makeSession(_ connection: TLSConnection) throws(TLSError) -> TLSSession {
    let context = context(for: connection)!
    let session =
      connection.origin == .dialed ? try TLSSession(connecting: context) : try TLSSession(accepting: context)
    connection.session = session
    return session
  }

  private mutating func establish(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    // The authorities may have been reloaded during the handshake.
    guard isStillTrusted(connection) else { return close(connection, &loop, &core) }
    connection.state = .established
    connection.deadline = .max
    shared.tls.handshakes.add(1, ordering: .relaxed)
    count(
      connection, in: connection.usesSharedKey && connection.origin != .httpPort ? .encryptedLinks : .encryptedClients)
    // TLS 1.3 has no reply to the client's Finished, and Nagle's algorithm holds the request until it is acknowledged.
    if let session = connection.session, !session.hasInput, !session.hasOutput { loop.acknowledge(connection.socket) }
    if !connection.isKnownToEngine {
      open(connection, &core)
      core.connections.markEncrypted(connection.id)
    } else if !connection.isUpgrade {
      core.connected(connection.id)
    }
    decrypt(connection, &loop, &core)
  }

  // MARK: Reloading

  private func isStillTrusted(_ connection: TLSConnection) -> Bool {
    connection.usesSharedKey || connection.session.flatMap { serverContext?.trustsAuthority(of: $0) } != false
  }

  /// Uses the current certificate for new connections, and closes those whose authority was removed.
  mutating func adoptCertificate(_ loop: inout Loop, _ core: inout Core) {
    let context = shared.tls.serverContext.withLock { $0 }
    guard context !== serverContext else { return }
    serverContext = context
    for case let connection? in connections { closeIfUntrusted(connection, &loop, &core) }
  }

  mutating func closeIfUntrusted(_ connection: TLSConnection, _ loop: inout Loop, _ core: inout Core) {
    guard connection.state == .established, !isStillTrusted(connection) else { return }
    log(.notice, "closed a TLS connection", "the authority of the client's certificate was removed", connection, loop)
    close(connection, &loop, &core)
  }
}

extension TLSConnection {
  /// Whether the connection is waiting for the rest of its first TLS record.
  var startsWithTLS: Bool { state == .detecting && backlog.first == Preface.handshakeRecord }
}
