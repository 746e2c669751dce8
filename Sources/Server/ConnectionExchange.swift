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

  /// See `ConnectionPlan.shardWeight`.
  let shardWeight = Atomic<Int>(0)
  private let tickets = Atomic<UInt32>(0)
  private let moves = Atomic<Int>(0)
  /// By core; nil once it is stopping.
  private let queues: Mutex<[[Parcel]?]>

  init(cores: Int) { queues = Mutex(Array(repeating: [], count: cores)) }

  func takeTicket() -> UInt32 { tickets.wrappingAdd(1, ordering: .relaxed).oldValue }

  /// Returns false if the core is stopping. Otherwise the caller must wake it.
  func send(_ parcel: Parcel, to core: Int) -> Bool {
    guard queues.withLock({ $0[core]?.append(parcel) != nil }) else { return false }
    moves.add(1, ordering: .relaxed)
    return true
  }

  /// Returns the connections that have arrived for a core. After the last call, no more are accepted.
  func take(for core: Int, isLast: Bool) -> [Parcel] {
    queues.withLock { queues in
      guard let parcels = queues[core] else { return [] }
      queues[core] = isLast ? nil : []
      return parcels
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
