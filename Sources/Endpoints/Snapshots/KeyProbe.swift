import Basics
import Engine
import Wire

/// Finds out whether a map has keys. The status of its result is `ok` if it does, and `noContent` if it does not.
final class KeyProbe: RangeClient {
  var id: UInt32 = 0
  /// Gets the result; set it before `start`.
  var replyTo: ReplyTarget = .nobody
  private var reader: RangeReader

  /// - Parameter map: the name with the mark of its mode.
  init(_ map: [UInt8], _ context: inout some TaskHost) throws(Problem) {
    var listing: ListingQuery = ListingQuery(limit: 1)
    listing.order = .place
    var query: RangeQuery = try listing.range(of: map, context.limits)
    query.readLevel = .committed
    reader = RangeReader(query, &context)
  }

  func target(element: Int, _ context: inout some TaskHost) -> ReplyTarget {
    .task(id, element: UInt32(truncatingIfNeeded: element), client: nil)
  }

  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    context.tasks.wake(id)
  }

  func resume(_ context: inout some TaskHost) { handle(reader.resume(self, &context), &context) }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    handle(reader.receive(result, element: element, self, &context), &context)
  }

  private func handle(_ outcome: RangeReader.Outcome?, _ context: inout some TaskHost) {
    switch outcome {
    case nil: break
    case .failure(let cause): cause.withResult { finish($0, &context) }
    case .page(let page) where page.count == 0 && page.next != nil:
      var query: RangeQuery = reader.query
      query.after = page.next
      reader = RangeReader(query, firstElement: reader.nextElement, &context)
      context.tasks.wake(id)
    case .page(let page): finish(OperationResult(status: page.count > 0 ? .ok : .noContent), &context)
    }
  }

  private func finish(_ result: OperationResult, _ context: inout some TaskHost) {
    context.tasks.remove(id)
    context.finish(replyTo, result, pin: .none)
  }
}
