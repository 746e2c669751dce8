import Basics

// How a core tells the others which of its clients have hung up.
extension HangUps {
  /// Connections in one message to another core: 32 KiB.
  private static var batchCount: Int { 4096 }

  /// The front of a message; `count` connection ids follow.
  private struct Header {
    let sender: UInt32
    let count: UInt32
  }

  /// Notifies the other cores, and returns the connections for this one.
  mutating func broadcast(from core: Int, to outboxes: inout [Outbox]) -> Set<ConnectionID> {
    let connections = take()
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
    return Set(connections)
  }

  /// Reads a message of `broadcast`.
  static func read(_ payload: UnsafeRawPointer) -> (connections: Set<ConnectionID>, core: Int) {
    let header = payload.load(as: Header.self)
    let ids = (payload + MemoryLayout<Header>.stride).assumingMemoryBound(to: ConnectionID.self)
    return (Set(UnsafeBufferPointer(start: ids, count: Int(header.count))), Int(header.sender))
  }
}
