import Basics
import Engine
import Topology
import Wire

/// `GET /v1/top`: asks every member for its activity, and merges the reports.
final class TopTask: HTTPTask, RequestTask {
  private let request: SummaryRequest
  private var page: TopPage
  private var pending = 0

  init(_ http: Endpoint.Request, _ context: inout some TaskHost) throws(Problem) {
    var request = SummaryRequest(subject: .activity, limit: 10)
    try context.readQuery(http.head, http.bytes) { (context, name, value) throws(Problem) in
      guard name.equals("limit") else { throw context.unknownParameter(name, known: "limit") }
      guard let limit = value.asInteger, limit >= 1, limit <= Limits.activityRows else {
        throw Problem(.invalid, "limit must be a number from 1 to 100.")
      }
      request.limit = Int(limit)
    }
    if let prefixes = http.entry.connection.pointee.credential?.pointee.grant.prefixes, !prefixes.isEmpty {
      request.prefixes = prefixes
    }
    self.request = request
    page = TopPage(rows: request.limit)
    super.init(http.entry)
  }

  func start(_ context: inout some TaskHost) {
    let (own, peers) = (context.cluster.node, context.peers)
    page.nodes = [TopPage.Node(id: own, name: context.configuration.name)]
    for link in peers { page.nodes.append(TopPage.Node(id: link.node, name: context.shard.label(of: link.node))) }
    // Older versions don't know the request.
    let asked = context.cluster.permits(.activity) ? peers : []
    pending = 1 + asked.count
    NodeActivityTask(request, node: own, replyTo: target(&context)).start(&context)
    for (index, link) in zip(1..., asked) {
      guard let result = send(request, to: .link(link.index), element: index, &context) else { continue }
      receive(result, element: index, &context)
    }
  }

  func receive(_ result: OperationResult, element index: Int, _ context: inout some TaskHost) {
    if result.status == .ok, let report = try? ActivityReport(decoding: result.value),
      report.node == page.nodes[index].id
    {
      page.nodes[index].report = report
    }
    pending -= 1
    if pending == 0 { finish(page.text(now: context.wall), &context) }
  }
}
