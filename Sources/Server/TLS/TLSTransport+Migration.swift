import Engine
import Reactor

// A connection takes its TLS session along to another core; see `ConnectionMover`.
extension TLSTransport {
  /// Whether the transport has nothing left to send on a connection.
  func isIdle(_ socket: SocketID) -> Bool {
    guard let connection = find(socket.index) else { return true }
    return !connection.isSending && connection.session?.hasOutput != true
  }

  /// Forgets a connection that `isIdle`; nil if the transport does not manage it.
  mutating func detach(_ socket: SocketID) -> TLSConnection? {
    socket.index < connections.count ? connections[socket.index].take() : nil
  }

  /// Adds a connection that the engine already knows.
  mutating func attach(_ connection: TLSConnection, as socket: SocketID, _ loop: inout Loop, _ core: inout Core) {
    connection.socket = socket
    insert(connection)
    // The authorities may have been reloaded on its way.
    closeIfUntrusted(connection, &loop, &core)
  }
}
