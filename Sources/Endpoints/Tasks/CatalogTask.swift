import Basics
import Engine
import Topology
import Wire

/// `GET /v1/maps` and `GET /v1/logs`.
///
/// Each partition is counted once, at its owner if that is reachable and otherwise at another replica. Nodes are asked
/// in parallel, and the cores of a node in turn. Partitions without a reachable replica are reported in a warning.
final class CatalogTask: HTTPTask, RequestTask {
  /// Partitions to be counted at one node.
  private struct Assignment {
    let node: SummarySource
    var partitions = PartitionSet()
    /// The nodes that turned out to have no copy of them.
    let tried: [SummarySource]
  }

  private var request: SummaryRequest
  private var page: CatalogPage
  private var queued: [Assignment] = []
  private var pending: [Int: Assignment] = [:]
  private var nextElement = 0
  private var unreachable: Set<SummarySource> = []

  init(_ subject: SummaryRequest.Subject, _ http: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    var request = SummaryRequest(subject: subject)
    var prefix: [UInt8] = []
    try context.readQuery(http.head, http.bytes) { (context, name, value) throws(Problem) in
      if name.equals("limit") {
        guard let limit = value.asInteger, limit >= 1, limit <= Limits.summaryEntries else {
          throw Problem(.invalid, "limit must be a number from 1 to 1000.")
        }
        request.limit = Int(limit)
      } else if name.equals("prefix") {
        prefix = Self.clipped(value)
      } else if name.equals("after") {
        request.after = Self.clipped(value)
      } else {
        throw context.unknownParameter(name, known: "prefix, after and limit")
      }
    }
    guard context.cluster.permits(.summaries) else { throw .needs(.summaries) }
    request.prefixes = Self.narrow(prefix, to: http.entry.connection.pointee.credential?.pointee.grant.prefixes ?? [])
    self.request = request
    page = CatalogPage(limit: request.limit)
    super.init(http.entry)
  }

  /// No name is this long, so further bytes can't affect a comparison.
  private static func clipped(_ text: some Sequence<UInt8>) -> [UInt8] { Array(text.prefix(256)) }

  /// The prefixes of the names that start with `prefix` and that a token with these prefixes covers.
  private static func narrow(_ prefix: [UInt8], to granted: [[UInt8]]) -> [[UInt8]] {
    if granted.isEmpty || granted.contains(where: { prefix.starts(with: $0) }) { return [prefix] }
    return granted.filter { $0.starts(with: prefix) }.map { clipped($0) }
  }

  func start(_ context: inout some TaskHost) {
    assign(.all, avoiding: [], &context)
    if context.turn.budget.isSpent { proceed(&context) } else { resume(&context) }
  }

  /// Sends the queued requests.
  func resume(_ context: inout some TaskHost) {
    defer { context.turn.budget.exhaust() }
    let assignments = queued
    queued = []
    for assignment in assignments {
      request.partitions = assignment.partitions
      if let result = send(request, to: assignment.node, element: nextElement, &context) {
        add(result, of: assignment, &context)
      } else {
        pending[nextElement] = assignment
        nextElement += 1
      }
    }
    proceed(&context)
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    add(result, of: pending.removeValue(forKey: element)!, &context)
    proceed(&context)
  }

  private func proceed(_ context: inout some TaskHost) {
    guard queued.isEmpty else {
      suspend(&context)
      return context.tasks.wake(id)
    }
    guard pending.isEmpty else { return }
    let body = request.subject == .maps ? page.mapsText(context.maps.entries) : page.logsText()
    guard context.hasCapacity(forResponse: body.count) else {
      return finish(OperationResult(.overloaded), &context)
    }
    finish(body, staleness: page.staleness, &context)
  }

  private func add(_ result: OperationResult, of assignment: Assignment, _ context: inout some TaskHost) {
    guard let summary = Summary(result, from: assignment.partitions) else {
      unreachable.insert(assignment.node)
      return assign(assignment.partitions, avoiding: assignment.tried, &context)
    }
    page.add(summary)
    var rest = Assignment(node: assignment.node, tried: assignment.tried)
    var declined = PartitionSet()
    for partition in assignment.partitions.all(sharedWith: .all) where !summary.covered.contains(partition) {
      if partition >= summary.end { rest.partitions.insert(partition) } else { declined.insert(partition) }
    }
    if !rest.partitions.isEmpty { queued.append(rest) }
    assign(declined, avoiding: assignment.tried + [assignment.node], &context)
  }

  /// Queues a request for each node that is the best source of some of these partitions.
  private func assign(_ partitions: PartitionSet, avoiding tried: [SummarySource], _ context: inout some TaskHost) {
    var assignments: [Assignment] = []
    for partition in partitions.all(sharedWith: .all) {
      let candidates = sources(of: partition, &context)
      guard let node = candidates.first(where: { !tried.contains($0) && !unreachable.contains($0) }) else {
        page.missingPartitions += 1
        continue
      }
      if !assignments.contains(where: { $0.node == node }) { assignments.append(Assignment(node: node, tried: tried)) }
      assignments[assignments.firstIndex { $0.node == node }!].partitions.insert(partition)
    }
    queued += assignments
  }

  /// The nodes that have a partition: its owner, then this node, then the other replicas.
  private func sources(of partition: Int, _ context: inout some TaskHost) -> [SummarySource] {
    let route = context.cluster.routes.table[partition]
    guard route.owner != Routes.own else { return [.local] }
    var sources: [SummarySource] = route.owner >= 0 ? [.link(Int(route.owner))] : []
    if route.isReadable { sources.append(.local) }
    let linkOfSlot = context.cluster.routes.linkOfSlot
    for slot in context.cluster.routes.entries[partition].synced
    where Int(slot) < linkOfSlot.count && linkOfSlot[Int(slot)] >= 0 {
      sources.append(.link(linkOfSlot[Int(slot)]))
    }
    return sources
  }
}
