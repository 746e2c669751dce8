import Basics
import Engine
import Wire

extension CoreMetrics {
  /// The body of `/metrics`.
  func text(_ report: NodeReport) -> [UInt8] {
    var text = MetricsText()
    text.describe("kvd_requests_total", "counter", "Requests answered, by route and status class.")
    for route in Route.allCases {
      for statusClass in 1...5 {
        let count = values[Metrics.requestIndex(route, statusClass)]
        if count > 0 || statusClass == 2 {
          text.add("kvd_requests_total{route=\"\(route.name)\",code=\"\(statusClass)xx\"} \(count)")
        }
      }
    }
    appendLatencies(to: &text)
    for (counter, name, help) in Metrics.described {
      text.describe(name, "counter", help)
      text.add("\(name) \(values[Metrics.counterIndex(counter)])")
    }
    let described: [(Gauge, String, String, String)] = [
      (.connections, "kvd_connections", "gauge", "Open connections."),
      (.keys, "kvd_keys", "gauge", "Keys stored."),
      (.usedBytes, "kvd_memory_used_bytes", "gauge", "Bytes of memory in use for logs, tables and bodies."),
      (.limitBytes, "kvd_memory_limit_bytes", "gauge", "Bytes of memory that --memory allows."),
      (.liveBytes, "kvd_log_live_bytes", "gauge", "Bytes of live records."),
      (.deadBytes, "kvd_log_dead_bytes", "gauge", "Bytes of records that compaction will reclaim."),
      (.expired, "kvd_expired_total", "counter", "Keys that expired."),
      (.evicted, "kvd_evicted_total", "counter", "Keys that were evicted to free memory."),
      (.linksUp, "kvd_links_up", "gauge", "Links to other nodes that are up, over all cores."),
      (.linksDown, "kvd_links_down", "gauge", "Links to other nodes that are connecting or waiting to reconnect."),
      (.relaying, "kvd_relaying", "gauge", "Forwarded operations that are waiting for a result."),
      (.waiting, "kvd_answers_waiting", "gauge", "Responses that are waiting for other nodes."),
      (.committed, "kvd_commits_total", "counter", "Writes stored on this node, from clients and from replication."),
      (.lost, "kvd_lost_writes_total", "counter", "Writes that a failover dropped here; /v1/lost lists them."),
    ]
    for (gauge, name, type, help) in described {
      text.describe(name, type, help)
      text.add("\(name) \(self[gauge])")
    }
    text.describe("kvd_turn_max_cpu_seconds", "gauge", "The most CPU time that one event loop iteration has taken.")
    text.add("kvd_turn_max_cpu_seconds \(MetricsText.seconds(self[.longestTurn]))")
    text.describe("kvd_idempotency_window_seconds", "gauge", "The age up to which every retry is recognized.")
    text.add("kvd_idempotency_window_seconds \(MetricsText.seconds(self[.retryWindow] * 1_000_000))")
    appendMemory(journal: report.view?.saving?.journal?.bufferBytes ?? 0, to: &text)
    report.appendClusterMetrics(to: &text)
    if report.view != nil { text.addDatagrams(values[(Metrics.valueCount + Gauge.allCases.count)...]) }
    text.describe("kvd_info", "gauge", "Version and name of the node.")
    text.add("kvd_info{version=\"\(report.version)\",name=\"\(MetricsText.escape(report.nodeName))\"} 1")
    text.describe("kvd_uptime_seconds", "gauge", "Seconds since the node started.")
    text.add("kvd_uptime_seconds \(report.uptime)")
    return text.bytes
  }

  private func appendMemory(journal: Int, to text: inout MetricsText) {
    let kinds: [(Gauge, String)] = [
      (.storeBytes, "data"), (.idleBytes, "free"), (.metadataBytes, "metadata"), (.resultBytes, "retry_results"),
      (.outputBytes, "output"), (.collectedBytes, "bodies"), (.inputBytes, "connections"),
      (.queuedBytes, "queued"), (.cachedBytes, "cached_copies"),
    ]
    text.describe("kvd_memory_bytes", "gauge", "Bytes of resident memory, by kind.")
    for (gauge, kind) in kinds { text.add("kvd_memory_bytes{kind=\"\(kind)\"} \(self[gauge])") }
    text.add("kvd_memory_bytes{kind=\"journal\"} \(journal)")
    let known: UInt64 = kinds.reduce(UInt64(journal)) { $0 + self[$1.0] }
    text.add("kvd_memory_bytes{kind=\"other\"} \(max(known, self[.residentBytes]) - known)")
  }

  private func appendLatencies(to text: inout MetricsText) {
    let name = "kvd_request_duration_seconds"
    text.describe(name, "histogram", "Time from receiving a request to sending its response, by route.")
    let bounds: [String] = (0..<Metrics.bucketCount).map { bucket in
      ",le=\"\(bucket < Metrics.bounds.count ? MetricsText.seconds(Metrics.bounds[bucket]) : "+Inf")\"} "
    }
    for route in Route.allCases {
      let series: String = "\(name)_bucket{route=\"\(route.name)\""
      var count = UInt64(0)
      for (bucket, bound) in bounds.enumerated() {
        count += values[Metrics.bucketIndex(route, bucket)]
        text.add(series, bound, String(count))
      }
      text.add("\(name)_sum{route=\"\(route.name)\"} \(MetricsText.seconds(values[Metrics.sumIndex(route)]))")
      text.add("\(name)_count{route=\"\(route.name)\"} \(count)")
    }
  }
}

extension MapMetrics {
  /// Its part of `/metrics`, for a token that is limited to these prefixes, if any.
  func text(prefixes: [[UInt8]]) -> [UInt8] {
    var text = MetricsText()
    let visible = maps.filter { map in prefixes.isEmpty || prefixes.contains { map.key.utf8.starts(with: $0) } }
    let sorted = visible.sorted { $0.key < $1.key }
    text.describe(
      "kvd_map_bytes", "gauge", "Bytes of records on this node, for the default map and maps with settings.")
    for (name, usage) in sorted { text.add("kvd_map_bytes{map=\"\(name)\"} \(usage.bytes)") }
    text.describe("kvd_map_evicted_total", "counter", "Keys that this node has evicted, for the same maps.")
    for (name, usage) in sorted { text.add("kvd_map_evicted_total{map=\"\(name)\"} \(usage.evictions)") }
    let figures: [(name: String, help: String, value: (GroupReport) -> UInt64)] = [
      ("kvd_group_backlog", "Messages that a consumer group has not finished, at the owner of its log.", \.backlog),
      ("kvd_group_oldest_seconds", "Age of the oldest message in that backlog.", { $0.age / 1000 }),
      ("kvd_group_dead_letters", "Dead letters of a consumer group.", \.dead),
    ]
    for figure in figures {
      text.describe(figure.name, "gauge", figure.help)
      for (name, report) in groups where prefixes.isEmpty || prefixes.contains(where: { name.starts(with: $0) }) {
        let labels: [String] = name.split(separator: 0).map { String(decoding: $0, as: UTF8.self) }
        text.add("\(figure.name){log=\"\(labels[0])\",group=\"\(labels[1])\"} \(figure.value(report))")
      }
    }
    return text.bytes
  }
}
