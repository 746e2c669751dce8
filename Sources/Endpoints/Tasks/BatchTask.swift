import Basics
import Engine

/// `POST /v1/batch`: submits each operation as if it had come alone, or all as one if the batch is atomic.
final class BatchTask: HTTPTask, RequestTask {
  /// Until `start`.
  private var request: BatchRequest?
  private let isAtomic: Bool
  /// The JSON of each result, and its bytes, which are counted in `Connections.collectedBytes`.
  private var elements: [[UInt8]] = []
  private var bytes = 0
  private var missing = 0

  init(_ entry: BatchEntry, _ request: BatchRequest) {
    self.request = request
    isAtomic = request.atomic != nil
    super.init(entry)
  }

  func start(_ context: inout some TaskHost) {
    guard let request = request.take() else { preconditionFailure("a batch starts once") }
    // Checked once: the batch is bounded, and refusing half of it would help nobody.
    let overloaded = (0..<context.coreCount).map { $0 != context.index && context.isOverloaded($0) }
    let items = request.atomic.map { [BatchRequest.Item(operation: $0)] } ?? request.items
    if isAtomic, context.cluster.routes.isRouted {
      for item in request.items where item.operation.kind.isWrite {
        entry.connection.pointee.noteRelayed(item.operation.key.hash)
      }
    }
    (elements, missing) = ([[UInt8]](repeating: [], count: items.count), items.count)
    if items.isEmpty { return finish(context.configuration.batchResponse([]), &context) }
    for (index, item) in (context.cluster.routes.isRouted ? inOrder(items) : items).enumerated() {
      let core = item.problem == nil ? withUnsafePointer(to: item.operation) { context.destination(of: $0) } : -1
      let problem = item.problem ?? (core >= 0 && overloaded[core] ? .overloaded : nil)
      let result = problem.map { OperationResult($0) } ?? submit(item.operation, element: index, &context)
      if let result { add(result, index, &context) }
    }
  }

  /// Makes reads see earlier writes of their keys, in the batch or on its connection.
  private func inOrder(_ given: [BatchRequest.Item]) -> [BatchRequest.Item] {
    var (items, written) = (given, Set<UInt64>())
    // The requests before this one have left the core's batch, so all that is pending has a gap.
    if entry.connection.pointee.output.gaps == 0, !isAtomic { entry.connection.pointee.relayedKeys = 0 }
    for index in items.indices where items[index].problem == nil {
      let hash = items[index].operation.key.hash
      if items[index].operation.kind.isWrite {
        written.insert(hash)
      } else if written.contains(hash) || entry.connection.pointee.mayHaveRelayed(hash) {
        items[index].operation.readBehindWrites()
      }
    }
    return items
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    didReceiveElement(&context)
    add(result, element, &context)
  }

  private func add(_ result: OperationResult, _ index: Int, _ context: inout some TaskHost) {
    if isAtomic {
      return result.status.isError ? finish(SavedFailure(result), &context) : finish([UInt8](result.value), &context)
    }
    // A value is omitted if it would make this response, or all that are being built, too large. The sum of a
    // counter, at most 20 bytes, always fits.
    let inResponse = context.limits.batchAnswer - bytes
    let onCore = context.limits.collectedBytes - context.collectedBytes
    let capacity = result.status.isError || result.value.count <= 20 ? Int.max : min(inResponse, onCore)
    var element = result.value.count <= capacity ? result.batchElement : []
    if element.isEmpty || element.count > capacity {
      element = OperationResult(onCore < inResponse ? .overloaded : .batchAnswerTooLarge).batchElement
    }
    elements[index] = element
    bytes += element.count
    context.collectedBytes += element.count
    missing -= 1
    guard missing == 0 else { return }
    context.collectedBytes -= bytes
    finish(context.configuration.batchResponse(elements), &context)
  }
}
