import Basics
import Engine
import Wire

/// Merges the activity of all cores of this node, for a `TopTask` here or on another node.
final class NodeActivityTask: RequestTask {
  var id: UInt32 = 0
  private let request: SummaryRequest
  private let replyTo: ReplyTarget
  private var report: ActivityReport
  private var pending = 0

  init(_ request: SummaryRequest, node: NodeID, replyTo: ReplyTarget) {
    (self.request, self.replyTo) = (request, replyTo)
    report = ActivityReport(node: node)
  }

  /// Defers the work, so that the reply is never written in the middle of a batch of frames.
  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    context.tasks.wake(id)
  }

  func resume(_ context: inout some TaskHost) {
    context.turn.budget.exhaust()
    let cores = context.responsiveCores
    pending = cores.count
    let query = CoreQuery(kind: .activity, options: request.bytes)
    for core in cores {
      let result = context.ask(core, query) { _ in .task(id, element: 0, client: nil) }
      if let result { receive(result, element: 0, &context) }
    }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    if let part = try? ActivityReport(decoding: result.value) { report.merge(part) }
    pending -= 1
    guard pending == 0 else { return }
    context.tasks.remove(id)
    let bytes = report.encoded(rows: request.limit)
    bytes.withUnsafeBytes { context.finish(replyTo, OperationResult(value: $0), pin: .none) }
  }
}
