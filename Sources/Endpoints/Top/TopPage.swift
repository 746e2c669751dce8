import Basics
import Engine
import Wire

/// The body of `/v1/top`.
struct TopPage {
  struct Node {
    let id: NodeID
    let name: String
    /// Nil if the node did not reply.
    var report: ActivityReport?
  }

  let rows: Int
  var nodes: [Node] = []

  /// - Parameter now: the cluster's time.
  func text(now: UInt64) -> [UInt8] {
    let nodes = nodes.sorted { $0.name < $1.name }
    var all = ActivityReport(node: .none)
    for report in nodes.compactMap(\.report) { all.merge(report) }
    all.hotKeys.removeAll { !$0.isSignificant }
    all.sort(rows: rows, trafficRows: rows)
    var json = JSONWriter()
    json.object {
      $0.add("time", now)
      $0.add("window_seconds", Limits.activitySeconds)
      $0.addTotals(all)
      $0.rows("nodes", nodes.filter { $0.report != nil }) { json, node in
        json.add("name", node.name)
        json.addTotals(node.report!)
      }
      $0.array("missing") { for node in nodes where node.report == nil { $0.add(nil, node.name) } }
      $0.rows("hot_keys", all.hotKeys) { $0.addTraffic($1) }
      $0.rows("maps", all.maps) { $0.addTraffic($1) }
      $0.rows("largest_keys", all.largestKeys) { json, row in
        json.addTarget(row.target)
        json.add("bytes", row.bytes)
      }
      $0.add("scanning", all.isScanning)
      $0.rows("slow_requests", all.slow) { $0.addEvent($1, node: name(of: $1.node)) }
      $0.rows("failed_requests", all.failed) { $0.addEvent($1, node: name(of: $1.node)) }
      $0.rows("clients", all.clients) { $0.addClient($1, node: name(of: $1.node)) }
    }
    return json.finish()
  }

  private func name(of id: NodeID) -> String? { nodes.first { $0.id == id }?.name }
}

extension JSONWriter {
  fileprivate mutating func rows<Row>(_ name: String, _ rows: [Row], _ members: (inout JSONWriter, Row) -> Void) {
    array(name) { for row in rows { $0.object { members(&$0, row) } } }
  }

  fileprivate mutating func addTotals(_ report: ActivityReport) {
    add("requests", report.requests)
    add("slow", report.slowCount)
    add("failed", report.failedCount)
    add("connections", report.connections)
  }

  fileprivate mutating func addTarget(_ target: RequestTarget) {
    if !target.name.isEmpty { add(target.isLog ? "log" : "map", String(decoding: target.name, as: UTF8.self)) }
    if !target.key.isEmpty { add("key", String(decoding: target.key, as: UTF8.self)) }
    if target.isTruncated { add("truncated", true) }
  }

  fileprivate mutating func addTraffic(_ row: ActivityReport.Traffic) {
    addTarget(row.target)
    add("reads", row.reads)
    add("writes", row.writes)
    add("written_bytes", row.writtenBytes)
    add("top_client", row.client.shown.map { String($0.dropLast(":\(row.client.port)".count)) })
  }

  fileprivate mutating func addEvent(_ event: RequestEvent, node: String?) {
    add("time", event.time)
    add("node", node)
    add("client", event.client.shown)
    add("route", event.route.name.description)
    addTarget(event.target)
    if event.status != 0 { add("status", event.status) }
    add("duration_ms", event.milliseconds)
    if event.delay != .none { add("waited_for", "\(event.delay)") }
    if !event.message.isEmpty { add("error", String(decoding: event.message, as: UTF8.self)) }
  }

  fileprivate mutating func addClient(_ client: ActivityReport.Client, node: String?) {
    add("node", node)
    add("address", client.address.shown)
    add("protocol", client.isBinary ? "binary" : "http")
    add("state", "\(client.state)")
    add("stalled_ms", client.stalled)
    add("age_ms", client.age)
    add("idle_ms", client.idle)
    add("requests", client.requests)
    add("pending", client.pending)
    add("unsent_bytes", client.unsentBytes)
  }
}

extension PeerAddress {
  /// Nil for the connections that a node makes to itself.
  fileprivate var shown: String? { self == .none ? nil : "\(self)" }
}
