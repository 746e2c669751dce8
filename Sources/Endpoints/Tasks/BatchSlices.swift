import Basics
import Engine
import Wire

/// Submits the operations of a batch that did not fit into its first turn. The client's later requests wait meanwhile.
final class BatchRemainder: RequestTask {
  var id: UInt32 = 0
  private let batch: BatchTask
  private var items: [BatchRequest.Item]
  private var next: Int
  /// The keys and values of `items`.
  private var memory: Scratch

  init(of batch: BatchTask, _ items: consuming [BatchRequest.Item], from next: Int, bodyBytes: Int) {
    (self.batch, self.next) = (batch, next)
    memory = Scratch(capacity: 2 * bodyBytes)
    self.items = items
  }

  func start(_ context: inout some TaskHost) {
    for index in next..<items.count {
      if let problem: Problem = items[index].problem {
        items[index].problem = Problem(problem.status, borrowing: memory.copy(problem.message))
      } else {
        items[index].operation.copyBytes(to: &memory)
      }
    }
    context.setHeld(true, batch.connection)
    context.tasks.add(self)
    yieldTurn(&context)
  }

  func resume(_ context: inout some TaskHost) {
    next = items.withUnsafeBufferPointer { batch.submit($0, from: next, &context) }
    guard next == items.count else { return yieldTurn(&context) }
    context.setHeld(false, batch.connection)
    context.tasks.remove(id)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    preconditionFailure("results go to the batch")
  }
}

/// Puts the results of a large batch in order, over several turns, and responds.
final class BatchResponse: RequestTask {
  var id: UInt32 = 0
  private let batch: BatchTask
  private var results: BatchResults
  /// Nil once the connection owns it.
  private var block: UnsafeMutableRawBufferPointer?

  init(of batch: BatchTask, _ results: BatchResults) {
    (self.batch, self.results) = (batch, results)
    block = .allocate(byteCount: results.responseCount, alignment: 16)
  }

  deinit { block?.deallocate() }

  func start(_ context: inout some TaskHost) {
    context.connections.collectedBytes += results.responseCount
    context.tasks.add(self)
    context.state.batchResponses.append(id)
    if context.state.batchResponses.count == 1 { context.tasks.wake(id) }
  }

  func resume(_ context: inout some TaskHost) {
    guard results.copy(to: block!, limit: context.configuration.turnBudget) else { return yieldTurn(&context) }
    context.tasks.remove(id)
    context.state.batchResponses.removeFirst()
    if let next: UInt32 = context.state.batchResponses.first { context.tasks.wake(next) }
    var result: OperationResult = OperationResult(status: .ok)
    result.contentType = RecordContentType(code: ContentType.json)
    result.value = UnsafeRawBufferPointer(block.take()!)
    batch.finish(block: result, in: batch.reservation!.pool, &context)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    preconditionFailure("results go to the batch")
  }
}

extension RequestTask {
  /// Continues in a later turn, after a slice of work that has used up this one's budget.
  fileprivate func yieldTurn(_ context: inout some TaskHost) {
    let cost: Int = context.configuration.turnBudget + TurnBudget.stepCost
    context.turn.budget.charge(cost)
    context.tasks.wake(id)
  }
}
