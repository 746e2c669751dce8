import Engine
import Synchronization

/// Passes connections from core to core. Each queue is bounded by the node's limit on connections.
final class ConnectionExchange: Sendable {
  /// A connection on its way. Only one core at a time uses it.
  struct Parcel: @unchecked Sendable {
    let descriptor: Int32
    let ticket: UInt32
    let connection: MigratingConnection
    let tls: TLSConnection?
  }

  private final class Queue: Sendable {
    /// Nil once its core is stopping.
    let parcels = Mutex<[Parcel]?>([])
    /// Spares the lock in nearly all wake-ups. Written under the lock.
    let hasParcels = Atomic<Bool>(false)
  }

  /// See `ConnectionPlan.shardWeight`.
  let shardWeight = Atomic<Int>(0)
  private let tickets = Atomic<UInt32>(0)
  private let moves = Atomic<Int>(0)
  /// By core.
  private let queues: [Queue]

  init(cores: Int) { queues = (0..<cores).map { _ in Queue() } }

  func takeTicket() -> UInt32 { tickets.wrappingAdd(1, ordering: .relaxed).oldValue }

  /// Returns false if the core is stopping. Otherwise the caller must wake it.
  func send(_ parcel: Parcel, to core: Int) -> Bool {
    let queue: Queue = queues[core]
    return queue.parcels.withLock { parcels in
      guard parcels?.append(parcel) != nil else { return false }
      queue.hasParcels.store(true, ordering: .releasing)
      moves.add(1, ordering: .relaxed)
      return true
    }
  }

  /// Returns the connections that have arrived for a core. After the last call, no more are accepted.
  func take(for core: Int, isLast: Bool) -> [Parcel] {
    let queue: Queue = queues[core]
    guard isLast || queue.hasParcels.load(ordering: .acquiring) else { return [] }
    return queue.parcels.withLock { parcels in
      guard let arrived = parcels else { return [] }
      parcels = isLast ? nil : []
      queue.hasParcels.store(false, ordering: .relaxed)
      return arrived
    }
  }

  func metricsText() -> String {
    """
    # HELP kvd_connection_moves_total Moves of a connection from one core to another.
    # TYPE kvd_connection_moves_total counter
    kvd_connection_moves_total \(moves.load(ordering: .relaxed))

    """
  }
}
