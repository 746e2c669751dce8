import Basics
import Engine
import Wire

/// Reads and submits the operations of a batch that did not fit into its first turn. The client's later requests wait
/// meanwhile.
final class BatchRemainder: RequestTask {
  var id: UInt32 = 0
  private let batch: BatchTask
  private var request: BatchRequest
  /// The next operation to submit.
  private var next: Int
  /// The request's text, and the keys and values of its operations. One block for both would be too large for the heap
  /// to reuse.
  private var text: Scratch
  private var memory: Scratch

  init(of batch: BatchTask, _ request: consuming BatchRequest, from next: Int, bodyBytes: Int) {
    (self.batch, self.next) = (batch, next)
    text = Scratch(capacity: bodyBytes)
    memory = Scratch(capacity: 2 * bodyBytes)
    self.request = request
  }

  func start(_ context: inout some TaskHost) {
    request.copyText(to: &text)
    request.items.copyBytes(from: next, to: &memory)
    context.setHeld(true, batch.connection)
    context.tasks.add(self)
    yieldTurn(&context)
  }

  func resume(_ context: inout some TaskHost) {
    if context.connections.bursts.isReached, context.connections.find(batch.connection)?.pointee.elements ?? 0 > 0 {
      return context.connections.bursts.waitingTasks.append(id)
    }
    do {
      try advance(&context)
      guard next == request.items.count else { return yieldTurn(&context) }
    } catch {
      batch.finish(OperationResult(error), &context)
    }
    context.setHeld(false, batch.connection)
    context.tasks.remove(id)
  }

  private func advance(_ context: inout some TaskHost) throws(Problem) {
    if request.isComplete {
      next = batch.submit(request.items, from: next, &context)
      return
    }
    guard let client = context.connections.find(batch.connection) else {
      throw Problem(.unavailable, "Not applied: the connection was closed.")
    }
    try request.readSlice(from: client, &context)
    request.items.copyBytes(from: 0, to: &memory)
    if request.isComplete { next = batch.begin(&request, &context) }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    preconditionFailure("results go to the batch")
  }
}

/// The result of a batch's operation, whose value stays valid until its pin is released.
typealias PinnedResult = (result: OperationResult, pin: Pin, index: Int)

/// Adds the values to a batch that arrived after the turn's budget was spent.
final class BatchEncoder: RequestTask {
  var id: UInt32 = 0
  /// The batch cannot finish before it has these results.
  private unowned let batch: BatchTask
  var results: ArraySlice<PinnedResult> = []

  init(of batch: BatchTask) { self.batch = batch }

  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    context.tasks.wake(id)
  }

  func resume(_ context: inout some TaskHost) {
    let batch: BatchTask = self.batch
    repeat { batch.add(results.removeFirst(), &context) } while !results.isEmpty && !context.turn.budget.isSpent
    guard results.isEmpty else { return context.tasks.wake(id) }
    batch.encoder = nil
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
  private var reservation: Reservation = Reservation()

  init(of batch: BatchTask, _ results: BatchResults) {
    (self.batch, self.results) = (batch, results)
    block = .allocate(byteCount: results.responseCount, alignment: 16)
  }

  deinit { block?.deallocate() }

  func start(_ context: inout some TaskHost) {
    context.connections.memory.use(results.responseCount, of: &reservation)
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
    result.contentType = results.contentType
    result.value = UnsafeRawBufferPointer(block.take()!)
    context.connections.memory.release(&reservation)
    batch.finish(block: result, &context)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    preconditionFailure("results go to the batch")
  }
}

extension RequestTask {
  /// Continues in a later turn, after a slice of work that has used up this one's budget.
  func yieldTurn(_ context: inout some TaskHost) {
    context.turn.budget.exhaust()
    context.tasks.wake(id)
  }
}
