import Basics
import Engine
import Topology
import Wire

/// `GET /v1/usage`: the memory use and request counters of every member. The dashboard can't ask other nodes itself,
/// since a browser may not be able to reach them.
final class UsageTask: HTTPTask, RequestTask {
  private struct Node {
    let id: NodeID
    let name: String
    let source: SummarySource
    /// The partitions of the cores that have yet to reply.
    var remaining = PartitionSet.all
    var sums: [UsageFigure: UInt64] = [:]
  }

  private var nodes: [Node] = []
  private var pending = 0

  init(_ request: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    try context.readQuery(request.head, request.bytes) { (context, name, _) throws(Problem) in
      throw context.unknownParameter(name, known: "none")
    }
    super.init(request.entry)
  }

  func start(_ context: inout some TaskHost) {
    nodes = [Node(id: context.cluster.node, name: context.configuration.name, source: .local)]
    for link in context.peers {
      let id = link.node
      nodes.append(Node(id: id, name: context.shard.label(of: id), source: .link(link.index)))
    }
    // Older versions don't know the request.
    let asked = context.cluster.permits(.summaries) ? nodes.count : 1
    pending = asked
    for index in 0..<asked { ask(index, &context) }
  }

  private func ask(_ index: Int, _ context: inout some TaskHost) {
    let request = SummaryRequest(subject: .usage, partitions: nodes[index].remaining)
    guard let result = send(request, to: nodes[index].source, element: index, &context) else { return }
    receive(result, element: index, &context)
  }

  func receive(_ result: OperationResult, element index: Int, _ context: inout some TaskHost) {
    // If a link breaks before the request is sent, this node executes it.
    if let summary = Summary(result, from: nodes[index].remaining), summary.node == nodes[index].id {
      for entry in summary.entries {
        guard let figure = UsageFigure(rawValue: String(decoding: entry.name, as: UTF8.self)) else { continue }
        nodes[index].sums[figure, default: 0] &+= entry.values.first ?? 0
      }
      for partition in 0..<summary.end { nodes[index].remaining.remove(partition) }
      guard nodes[index].remaining.isEmpty else { return ask(index, &context) }
    }
    pending -= 1
    if pending == 0 { finish(text(), &context) }
  }

  private func text() -> [UInt8] {
    var json = JSONWriter()
    json.object {
      $0.array("nodes") {
        for node in nodes where node.remaining.isEmpty {
          $0.object {
            $0.add("name", node.name)
            $0.add("id", "\(node.id)")
            for figure in UsageFigure.allCases { $0.add(figure.rawValue, node.sums[figure, default: 0]) }
          }
        }
      }
      $0.array("missing") { for node in nodes where !node.remaining.isEmpty { $0.add(nil, node.name) } }
    }
    return json.finish()
  }
}
