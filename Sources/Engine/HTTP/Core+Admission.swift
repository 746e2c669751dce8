import Basics
import ServerWire
import Wire

// A small batch can have a large response, so batches wait, unread, while `BufferBudget` is used up.
extension Core {
  /// Blocks the connection if this request has to wait.
  @inline(__always)
  mutating func mustWaitForMemory(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>
  ) -> Bool {
    guard head.pointee.method == .post, connections.delaysBatches(shard),
      case .endpoint(let endpoint) = Resource.route(.init(start: bytes, slice: head.pointee.path), endpointTable),
      endpoint.pointee.route == .batch
    else { return false }
    return connections.delayBatch(connection, &shard)
  }

  /// Continues or refuses the batches that have waited.
  @inline(never)
  mutating func resumeDelayedBatches() {
    while let (connection, isLate) = connections.takeDelayedBatch(&shard) {
      if !isLate {
        resumeBlocked()
      } else if connection.pointee.state == .open, !connection.pointee.isLast {
        shard.metrics.count(.overloaded)
        fail(connection, .overloaded, route: .batch)
      }
    }
  }
}
