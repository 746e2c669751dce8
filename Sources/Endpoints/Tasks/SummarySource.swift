import Basics
import Engine
import Topology
import Wire

/// A node that a task asks for a `Summary`.
enum SummarySource: Hashable {
  case local
  case link(Int)
}

extension RequestTask where Self: HTTPTask {
  /// Sends a request to the node's core that has the first of the request's partitions. Returns the result, or nil if
  /// `receive` gets it later.
  func send(
    _ request: SummaryRequest, to node: SummarySource, element: Int, _ context: inout some TaskHost
  ) -> OperationResult? {
    let first = PartitionID(UInt16(request.partitions.first(sharedWith: .all)!))
    // A record's key can't be empty.
    let key = context.turn.scratch.copy([UInt8(ascii: "-")])
    var operation = Operation(kind: .summarize, key: .listing(UnsafeRawBufferPointer(start: nil, count: 0), key, first))
    operation.body = context.turn.scratch.copy(request.bytes)
    operation.hasOptions = true
    operation.options.listing = FrameListing(partition: first.rawValue, end: UInt16(partitionCount), keys: 1, slots: 1)
    operation.options.timeout = UInt32(context.limits.linkGreeting)
    guard case .link(let link) = node else {
      let core = Destination(rawValue: context.shard.core(of: first))
      return context.submit(&operation, at: core, over: nil, mayQueue: true) { target(element: element, &$0) }
    }
    let isUp = context.peer(at: link).isUp
    guard isUp, context.mayPostpone else { return OperationResult(.ownerUnreachableRead) }
    let reply = target(element: element, &context)
    context.relay(&operation, over: link, reply)
    return nil
  }
}

extension Summary {
  /// Decodes the reply to a request for these partitions. Nil if the request failed or made no progress.
  init?(_ result: OperationResult, from partitions: PartitionSet) {
    guard result.status == .ok, let summary = try? Summary(decoding: result.value),
      summary.end > partitions.first(sharedWith: .all)!
    else { return nil }
    self = summary
  }
}
