import Basics
import Wire

// Operations that can't be executed for a moment: their partition is in a failover or is being handed over, the cluster
// has no leader and so no node a lease, the link to the owner isn't up yet, or the node that got them isn't the owner.
// Instead of a refusal that the client would have to repeat, they wait here, surely not executed, until an owner takes
// them or their time is over.
//
// Those of one partition stay in their order: as long as one waits, later ones join it. What waits is bounded by
// `limits.heldOperations` and `limits.linkBytes`, long values, which stay in the extents that they were received into,
// by `limits.collectedBytes`. Beyond that they are refused. `Shard.holdingLimit` adjusts the bound for a cache.

extension Core {
  /// Whether an operation of which this would be the result waits instead.
  func mayHold(_ result: OperationResult, _ operation: UnsafePointer<Operation>) -> Bool {
    guard result.isTransientFailure, !isShuttingDown,
      shard.cluster.hasLease || shard.awaitsLease(isRelayed: operation.pointee.isRelayed)
    else { return false }
    // A snapshot asks again by itself, and nobody's writes are to wait behind it.
    guard operation.pointee.kind != .list, operation.pointee.kind != .readPartition,
      operations.queue.count < limits.heldOperations, operations.postponed.count < limits.waitingAnswers
    else { return false }
    if let staged = operation.pointee.staged {
      return operations.queue.valueBytes + staged.value.count <= connections.memory.capacity
    }
    let size: Int = operation.pointee.body.count + operation.pointee.key.keyCount
    // Large values do not shut out small operations.
    let held: Int = size <= Limits.smallBody ? operations.queue.smallBytes : operations.queue.bytes
    let (bytes, percent): (Int, Int) = shard.holdingLimit(for: operation)
    return held + size <= bytes && (held < CoreLedger.granularity || connections.isBelow(percent: percent))
  }

  /// Keeps an operation that `mayHold`, until it can be executed or its time is over.
  mutating func hold(_ result: OperationResult, _ operation: UnsafePointer<Operation>, _ target: Requester) {
    shard.metrics.count(.held)
    let token = operations.postponed.add(
      target, .owner, operation.pointee.kind, operation.pointee.key.partition, deadline: shard.deadline(of: operation),
      now: monotonicMilliseconds, result: result)
    operations.postponed.fixDeadline(token, of: operation)
    var waiter = HeldOperation(
      token: token, partition: operation.pointee.key.partition, isRelayed: operation.pointee.isRelayed,
      bytes: RequestForm(operation).copy())
    if let staged = operation.pointee.staged { waiter.value = .staged(staged) }
    operations.enqueue(waiter, shard)
  }

  /// A long value that another node didn't execute is free again: it waits until it can be sent once more. Whether it
  /// does.
  mutating func hold(_ frame: UnsafeMutablePointer<LinkFrame>) -> Bool {
    guard let attempt = frame.pointee.again, let answer = operations.postponed.find(attempt.token) else { return false }
    let count = frame.pointee.valueCount
    guard operations.queue.count < limits.heldOperations,
      operations.queue.valueBytes + count <= connections.memory.capacity
    else {
      complete(attempt.token, OperationResult(attempt.cause))
      return false
    }
    let head = UnsafeRawBufferPointer(
      start: frame.pointee.base + FrameLayout.headCount, count: frame.pointee.end - FrameLayout.headCount)
    let bytes = UnsafeMutableRawBufferPointer.allocate(byteCount: head.count, alignment: 16)
    bytes.copyMemory(from: head)
    var waiter = HeldOperation(
      token: attempt.token, partition: answer.pointee.partition, bytes: bytes, wait: shard.news(attempt.version))
    if let staged = frame.pointee.staged {
      waiter.value = .staged(staged)
    } else {
      waiter.value = .block(UnsafeMutableRawBufferPointer(start: frame.pointee.block, count: count))
    }
    frame.pointee.staged = nil
    frame.pointee.block = nil
    shard.metrics.count(.held)
    operations.postponed.change(attempt.token, .owner, OperationResult(attempt.cause))
    operations.enqueue(waiter, shard)
    return true
  }

}
