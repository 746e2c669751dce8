import Basics
import Engine

/// `POST /v1/batch`: submits each operation as if it had come alone, or all as one if the batch is atomic.
final class BatchTask: HTTPTask, RequestTask {
  /// Until `start`.
  private var request: BatchRequest?
  private let isAtomic: Bool
  /// Its bytes are counted in `Connections.collectedBytes`.
  private var results: BatchResults
  /// A guess at the size of the results, which keeps further batches from starting before these arrive.
  private var reserved = 0

  /// Operations whose records are prefetched together.
  private static var groupSize: Int { 16 }

  init(_ entry: BatchEntry, _ request: BatchRequest) {
    self.request = request
    isAtomic = request.atomic != nil
    results = BatchResults(count: isAtomic ? 0 : request.items.count)
    super.init(entry)
  }

  func start(_ context: inout some TaskHost) {
    guard var request = request.take() else { preconditionFailure("a batch starts once") }
    if let atomic = request.atomic {
      for item in request.items where context.cluster.routes.isRouted && item.operation.kind.isWrite {
        entry.connection.pointee.noteRelayed(item.operation.key.hash)
      }
      request.items = [BatchRequest.Item(operation: atomic)]
    }
    if request.items.isEmpty { return finish(results.finish(context.configuration), &context) }
    if context.cluster.routes.isRouted { order(&request.items) }
    reserved = min(context.limits.batchAnswer, request.items.count { !$0.operation.kind.isWrite } * (64 << 10))
    context.reserveResponse(bytes: reserved)
    request.items.withUnsafeBufferPointer { submit($0, &context) }
  }

  private func submit(_ items: UnsafeBufferPointer<BatchRequest.Item>, _ context: inout some TaskHost) {
    // Checked once: the batch is bounded, and refusing half of it would help nobody.
    let overloaded = (0..<context.coreCount).filter { $0 != context.index && context.isOverloaded($0) }
    let hashes = items.indices.map { items[$0].operation.key.hash }
    for index in items.indices {
      if index % Self.groupSize == 0 {
        context.prefetchKeys(hashes[index...].prefix(Self.groupSize), isWrite: items[index].operation.kind.isWrite)
      }
      let offset = MemoryLayout<BatchRequest.Item>.offset(of: \.operation)!
      let operation = (UnsafeRawPointer(items.baseAddress! + index) + offset).assumingMemoryBound(to: Operation.self)
      if let problem = items[index].problem {
        add(OperationResult(problem), index, &context)
      } else if !overloaded.isEmpty, overloaded.contains(context.destination(of: operation)) {
        add(OperationResult(.overloaded), index, &context)
      } else if let result = submit(operation, element: index, &context) {
        add(result, index, &context)
      }
    }
  }

  /// Makes reads see earlier writes of their keys, in the batch or on its connection.
  private func order(_ items: inout [BatchRequest.Item]) {
    // The requests before this one have left the core's batch, so all that is pending has a gap.
    if entry.connection.pointee.output.gaps == 0, !isAtomic { entry.connection.pointee.relayedKeys = 0 }
    guard let lastRead = items.indices.last(where: { !items[$0].operation.kind.isWrite }) else { return }
    var written = Set<UInt64>()
    for index in 0...lastRead where items[index].problem == nil {
      let hash = items[index].operation.key.hash
      if items[index].operation.kind.isWrite {
        written.insert(hash)
      } else if written.contains(hash) || entry.connection.pointee.mayHaveRelayed(hash) {
        items[index].operation.readBehindWrites()
      }
    }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    didReceiveElement(&context)
    add(result, element, &context)
  }

  private func add(_ result: OperationResult, _ index: Int, _ context: inout some TaskHost) {
    if isAtomic {
      return result.status.isError ? finish(SavedFailure(result), &context) : finish([UInt8](result.value), &context)
    }
    if result.status.isServerError { context.recordFailure(result, inBatchOf: connection, since: entry.started) }
    guard let response = results.collect(result, at: index, &context) else { return }
    context.reserveResponse(bytes: -reserved)
    finish(response, &context)
  }
}

extension BatchResults {
  /// Adds a result within the limits on memory. Returns the response once it is complete.
  fileprivate mutating func collect(_ result: OperationResult, at index: Int, _ context: inout some TaskHost)
    -> [UInt8]?
  {
    // A value is omitted if it would make this response, or all that are being built, too large. The sum of a
    // counter, at most 20 bytes, always fits.
    let before = byteCount
    let inResponse = context.limits.batchAnswer - before
    let onCore = context.limits.collectedBytes - context.collectedBytes
    let capacity = result.status.isError || result.value.count <= 20 ? Int.max : min(inResponse, onCore)
    if !add(result, at: index, capacity: capacity) {
      add(OperationResult(onCore < inResponse ? .overloaded : .batchAnswerTooLarge), at: index)
    }
    context.collectedBytes += (isComplete ? 0 : byteCount) - before
    return isComplete ? finish(context.configuration) : nil
  }
}
