/// Connections whose clients have closed them, or their sending half, while requests were pending.
///
/// TCP doesn't tell the two apart, so the requests aren't dropped. Their timeouts are cut to
/// `Limits.halfCloseTimeout`, on whichever core they wait. They then end as on any timeout, and the connection closes
/// after its last response.
struct HangUps {
  /// Those that all cores are notified of at the next sweep. Bounded by the connections that close between two sweeps.
  private(set) var connections: [ConnectionID] = []

  /// Milliseconds between two checks of a connection with pending requests that is paused or has hung up.
  static var interval: UInt64 { 500 }
  /// Connections in one message to another core: 32 KiB.
  private static var batchCount: Int { 4096 }

  /// The front of a message; `count` connection ids follow.
  private struct Header {
    let sender: UInt32
    let count: UInt32
  }

  mutating func append(_ id: ConnectionID) { connections.append(id) }

  /// Notifies the other cores, and returns the connections for this one.
  mutating func broadcast(from core: Int, to outboxes: inout [Outbox]) -> Set<ConnectionID> {
    for start in stride(from: 0, to: connections.count, by: Self.batchCount) {
      let batch = connections[start..<min(connections.count, start + Self.batchCount)]
      for other in outboxes.indices where other != core {
        batch.withUnsafeBytes { ids in
          let payload = outboxes[other].begin(.hungUp, MemoryLayout<Header>.stride + ids.count)
          payload.storeBytes(of: Header(sender: UInt32(core), count: UInt32(batch.count)), as: Header.self)
          (payload + MemoryLayout<Header>.stride).copyMemory(from: ids.baseAddress!, byteCount: ids.count)
        }
      }
    }
    defer { connections = [] }
    return Set(connections)
  }

  /// Reads a message of `broadcast`.
  static func read(_ payload: UnsafeRawPointer) -> (connections: Set<ConnectionID>, core: Int) {
    let header = payload.load(as: Header.self)
    let ids = (payload + MemoryLayout<Header>.stride).assumingMemoryBound(to: ConnectionID.self)
    return (Set(UnsafeBufferPointer(start: ids, count: Int(header.count))), Int(header.sender))
  }
}

extension Limits {
  /// Milliseconds that a request waits in all once its client has hung up. Never less than the default timeout, so
  /// that ordinary requests of a client that half-closes are unaffected.
  var waitAfterHangUp: UInt64 { UInt64(max(halfCloseTimeout, writeTimeout)) }
}
