import Basics
import Engine
import Topology
import Wire

/// `GET /v1/lost`: the ledgers of all cores of all nodes as one list, newest first. Nodes that can't be reached are
/// named, so that nobody takes a part for the whole.
final class LostWritesTask: HTTPTask, RequestTask {
  private var page = LostPage()
  private var cursor: [UInt8] = []
  private var pending = 0

  /// The element of results from this node. Those from other nodes have the number of their link.
  private static var ownNode: Int { Int(UInt32.max) }

  init(_ request: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    super.init(request.entry)
    page.limit = 100
    try context.readQuery(request.head, request.bytes) { (context, name, value) throws(Problem) in
      if name.equals("limit") {
        guard let limit = value.asInteger, 1...1000 ~= limit else {
          throw Problem(.invalid, "limit must be a number from 1 to 1000.")
        }
        page.limit = Int(limit)
      } else if name.equals("after") {
        guard LossPlace(parsing: value) != nil else {
          throw Problem(.invalid, "after must be the previous page's next.")
        }
        cursor = [UInt8](value)
      } else {
        throw context.unknownParameter(name, known: "after and limit")
      }
    }
  }

  func start(_ context: inout some TaskHost) {
    page.nodes = [context.configuration.name]
    page.partitions = context.cluster.routes.entries
    page.restored = context.cluster.view?.topology?.recovery.json
    let query = CoreQuery(kind: .lost(limit: UInt32(page.limit)), prefix: cursor)
    for core in 0..<context.shard.coreCount {
      let part = context.ask(core, query) { target(element: Self.ownNode, &$0) }
      if let part { _ = page.add(part.value) } else { pending += 1 }
    }
    for link in context.peers { ask(link.index, partition: 0, &context) }
    if pending == 0 { finish(page.text(), &context) }
  }

  func receive(_ result: OperationResult, element link: Int, _ context: inout some TaskHost) {
    pending -= 1
    if link == Self.ownNode { _ = page.add(result.value) } else { add(result, from: link, &context) }
    if pending == 0 { finish(page.text(), &context) }
  }

  private func add(_ result: OperationResult, from link: Int, _ context: inout some TaskHost) {
    let node = context.peer(at: link).node
    let name = context.shard.label(of: node)
    guard result.status == .ok, let next = page.add(result.value) else {
      page.nodes.removeAll { $0 == name }
      return page.missing.append(name)
    }
    if !page.nodes.contains(name) { page.nodes.append(name) }
    if next > 0, next < partitionCount { ask(link, partition: next, &context) }
  }

  /// Asks another node for the ledger of its core that has a partition.
  private func ask(_ link: Int, partition: Int, _ context: inout some TaskHost) {
    let (node, isUp) = (context.peer(at: link).node, context.peer(at: link).state == .up)
    guard isUp, context.mayPostpone else { return page.missing.append(context.shard.label(of: node)) }
    pending += 1
    let target = target(element: link, &context)
    // A record's key can't be empty.
    (cursor.isEmpty ? [UInt8(ascii: "-")] : cursor).withUnsafeBytes { key in
      let noMap = UnsafeRawBufferPointer(start: nil, count: 0)
      var operation = Operation(kind: .lost, key: KeyRef.listing(noMap, key, PartitionID(UInt16(partition))))
      operation.hasOptions = true
      operation.options.listing = FrameListing(
        partition: UInt16(partition), end: UInt16(partitionCount), keys: UInt32(page.limit), slots: 1)
      operation.options.timeout = UInt32(context.limits.linkGreeting)
      context.relay(&operation, over: link, target)
    }
  }
}
