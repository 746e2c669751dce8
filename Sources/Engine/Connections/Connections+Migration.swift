import Basics
import Wire

/// What an HTTP connection takes along to another core. Its token is not part of it: every request presents it again.
package struct MigratingConnection: Sendable {
  fileprivate let address: PeerAddress
  fileprivate let openedAt: UInt64
  fileprivate let isEncrypted: Bool
  /// Whether it must go to a core without partitions, and stay there.
  package let isRecalled: Bool
  /// Received bytes that have not been parsed.
  fileprivate let input: [UInt8]
}

// Moves HTTP connections between the cores of a node.
//
// The owner calls `suspend`, which stops the parsing of requests. Once all earlier requests are answered, and the event
// loop has stopped receiving, it calls `detach` here and `attach` on the other core. So no request overtakes another.
//
// Only connections with light requests gather on the shards. The memory for uploads and batches is divided among the
// other cores, so a connection with such a request stays there, or returns before it is parsed.
extension Connections {
  /// How far a suspended connection has come.
  package enum MigrationState {
    /// Responses are pending.
    case draining
    case ready
    /// It is ending, or is pinned to this core.
    case impossible
  }

  /// Stops reading and parsing. Returns false, and does nothing, if the connection cannot move now.
  package mutating func suspend(_ id: ConnectionID, _ shard: inout Shard) -> Bool {
    guard migrationState(id, shard) != .impossible, let connection = find(id), !connection.pointee.isQueued else {
      return false
    }
    block(connection, &shard)
    connection.pointee.isQueued = true
    return true
  }

  /// Reverts `suspend`.
  package mutating func resume(_ id: ConnectionID) {
    guard let connection = find(id), connection.pointee.state == .open else { return }
    if connection.pointee.mobility == .recalled { connection.pointee.mobility = .detained }
    dequeue(connection)
  }

  /// Pins a connection whose next request is heavy. Returns true if it has been suspended to leave this shard first.
  @inline(never)
  mutating func mustLeave(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) -> Bool {
    let id: ConnectionID = connection.pointee.id
    switch connection.pointee.mobility {
    case .free, .pinned:
      connection.pointee.mobility = .pinned
      return false
    case .detained where !connection.pointee.output.isEmpty: return false
    case .visiting, .recalled, .detained: guard suspend(id, &shard) else { return false }
    }
    connection.pointee.mobility = .recalled
    enter(connection, .idle, &shard)
    recalled.append(id)
    return true
  }

  /// Valid between turns.
  package func migrationState(_ id: ConnectionID, _ shard: borrowing Shard) -> MigrationState {
    guard !shard.isShuttingDown, let connection = find(id), connection.pointee.state == .open,
      connection.pointee.client == .http, connection.pointee.stream == 0, connection.pointee.body == nil,
      connection.pointee.lent == nil, !connection.pointee.isLast, !connection.pointee.hasHungUp,
      connection.pointee.mobility != .pinned
    else { return .impossible }
    return connection.pointee.output.isEmpty ? .ready : .draining
  }

  /// Removes a connection that is `ready`, between turns. No `closed` follows.
  package mutating func detach(_ id: ConnectionID) -> MigratingConnection {
    let connection: UnsafeMutablePointer<Connection> = find(id)!
    precondition(connection.pointee.output.isEmpty, "a connection moves with responses pending")
    defer { release(connection) }
    let input = UnsafeRawBufferPointer(start: connection.pointee.input.bytes, count: connection.pointee.input.count)
    return MigratingConnection(
      address: connection.pointee.address, openedAt: connection.pointee.openedAt,
      isEncrypted: connection.pointee.isEncrypted, isRecalled: connection.pointee.mobility == .recalled,
      input: [UInt8](input))
  }

  /// Adds a connection that is being read again, during a turn. Its input is parsed by the end of the turn.
  package mutating func attach(_ moved: MigratingConnection, as id: ConnectionID, _ shard: borrowing Shard) {
    let connection: UnsafeMutablePointer<Connection> = occupy(id, now: shard.monotonicMilliseconds)
    connection.pointee.address = moved.address
    connection.pointee.openedAt = moved.openedAt
    connection.pointee.isEncrypted = moved.isEncrypted
    let isVisiting: Bool = !shard.partitions.isEmpty && shard.configuration.shardCount < shard.coreCount
    connection.pointee.mobility = moved.isRecalled ? .pinned : isVisiting ? .visiting : .free
    schedule(shard.monotonicMilliseconds + UInt64(shard.limits.idleTimeout))
    guard !moved.input.isEmpty else { return }
    moved.input.withUnsafeBytes { connection.pointee.input.append($0.baseAddress!, $0.count) }
    dequeue(connection)
  }
}
