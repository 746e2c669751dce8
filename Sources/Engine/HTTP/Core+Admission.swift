import Basics
import ServerWire
import Wire

// Batches and large bodies wait, unread, until `CoreLedger` has memory for them.
extension Core {
  /// Parses the input of parked connections, in their order.
  @inline(never)
  mutating func resumeParked() {
    let budget: TurnBudget = shard.turn.inputBudget
    defer { connections.parked.endTurn() }
    guard !budget.isResting, connections.parked.beginServing() else { return }
    // New input must not starve them.
    if budget.isSpent { shard.turn.inputBudget = TurnBudget(size: shard.configuration.turnBudget / 4) }
    var isFirst: Bool = true
    while !shard.turn.inputBudget.isSpent, let id: ConnectionID = connections.takeParked() {
      guard let connection = connections.find(id) else { continue }
      let before: Int = shard.turn.inputBudget.remaining
      connections.dequeue(connection)
      resumeBlocked()
      connection.pointee.isBulk = before - shard.turn.inputBudget.remaining > TurnBudget.stepCost
      connection.pointee.isBursty = connection.pointee.output.gaps >= 8
      if !exchange(&isFirst, with: false) { connections.parked.continueFirst(id) }
    }
    if budget.isSpent { shard.turn.inputBudget = budget }
  }

  /// Continues or refuses the requests that have waited.
  @inline(never)
  mutating func resumeQueued() {
    while connections.resumeNextPipeline(now: monotonic) { resumeBlocked() }
    if connections.advanceUploads(&shard) { resumeBlocked() }
    while let (owner, pool, isLate) = connections.memory.takeNext(now: monotonicMilliseconds) {
      if isLate { shard.metrics.count(.overloaded) }
      switch owner {
      case .task(let id):
        tasks[id]?.resume(&self)
        shard.turn.scratch.reset()
      case .connection(let id):
        guard let connection = connections.find(id), connection.pointee.state == .open else { continue }
        if isLate, pool == .bodies, connection.pointee.peer != nil {
          // The connection's other requests go on.
          connections.uploads.refuseNext(of: id)
        } else if isLate, !connection.pointee.isLast {
          fail(connection, .overloaded, route: pool == .batches || pool == .batchBodies ? .batch : .other)
        }
        connections.dequeue(connection)
        resumeBlocked()
      }
    }
  }
}
