import Basics
import ServerWire
import Wire

// Batches and large bodies wait, unread, until `CoreLedger` has memory for them.
extension Core {
  /// Continues or refuses the requests that have waited.
  @inline(never)
  mutating func resumeQueued() {
    while connections.resumeNextPipeline(now: monotonic) { resumeBlocked() }
    while let (owner, pool, isLate) = connections.memory.takeNext(now: monotonicMilliseconds) {
      if isLate { shard.metrics.count(.overloaded) }
      switch owner {
      case .task(let id):
        tasks[id]?.resume(&self)
        shard.turn.scratch.reset()
      case .connection(let id):
        guard let connection = connections.find(id), connection.pointee.state == .open else { continue }
        if isLate, !connection.pointee.isLast {
          fail(connection, .overloaded, route: pool == .batches ? .batch : .other)
        }
        connections.dequeue(connection)
        resumeBlocked()
      }
    }
  }
}
