import ArgumentParser
import Wire

/// The tables of `kvd top`.
enum TopTable: String, CaseIterable, ExpressibleByArgument {
  case hot, largest, maps, slow, failed, clients

  static let errorColumn: String = "ERROR"

  /// Its list in `/v1/top`.
  var member: String {
    switch self {
    case .hot, .largest: rawValue + "_keys"
    case .slow, .failed: rawValue + "_requests"
    case .maps, .clients: rawValue
    }
  }

  var header: [String] {
    switch self {
    case .hot: ["HOT KEY", "MAP", "SHARE", "READS/S", "WRITES/S", "TOP CLIENT"]
    case .largest: ["LARGEST KEY", "MAP", "SIZE"]
    case .maps: ["MAP", "SHARE", "READS/S", "WRITES/S", "WRITTEN/S", "TOP CLIENT"]
    case .slow: ["SLOW REQUEST", "AGO", "TOOK", "WAITED FOR", "CLIENT", "NODE", "STATUS"]
    case .failed: ["FAILED REQUEST", "AGO", "STATUS", "CLIENT", "NODE", "TOOK", "WAITED FOR", Self.errorColumn]
    case .clients: ["CLIENT", "NODE", "STATE", "REQUESTS/S", "UNSENT", "PENDING", "AGE", "PROTOCOL"]
    }
  }

  func cells(_ row: JSONValue, _ report: JSONValue) -> [String] {
    let key = row.cell("key") + (row["truncated"] == nil ? "" : "…")
    let map = row["log"] == nil ? row.cell("map") : row.cell("log") + " (log)"
    let (reads, writes) = (row.amount("reads"), row.amount("writes"))
    let share = Self.decimal(100 * (reads + writes) / max(1, report.amount("requests"))) + "%"
    let traffic = [map, share, Self.rate(reads, report), Self.rate(writes, report)]
    let request = "\(row.cell("route")) \(map)" + (row["key"] == nil ? "" : "/" + key)
    let event = [request, Self.duration(max(0, report.amount("time") - row.amount("time")))]
    let delay = [Self.duration(row.amount("duration_ms")), row.cell("waited_for")]
    switch self {
    case .hot: return [key] + traffic + [row.cell("top_client")]
    case .largest: return [key, map, Self.size(row.amount("bytes"))]
    case .maps:
      let written = row.amount("written_bytes") / max(1, report.amount("window_seconds"))
      return traffic + [Self.size(written), row.cell("top_client")]
    case .slow: return event + delay + ["client", "node", "status"].map(row.cell)
    case .failed: return event + ["status", "client", "node"].map(row.cell) + delay + [row.cell("error")]
    case .clients:
      let (state, stalled) = (row.cell("state"), row.amount("stalled_ms"))
      return [
        row.cell("address"), row.cell("node"), stalled > 0 ? "slow: \(state) for \(Self.duration(stalled))" : state,
        Self.rate(row.amount("requests"), report), Self.size(row.amount("unsent_bytes")), row.cell("pending"),
        Self.duration(row.amount("age_ms")), row.cell("protocol"),
      ]
    }
  }

  /// Formats a count over the report's window as a rate per second.
  static func rate(_ count: Double, _ report: JSONValue) -> String {
    decimal(count / max(1, report.amount("window_seconds")))
  }

  /// One decimal below 10, and none above.
  private static func decimal(_ value: Double) -> String {
    let tenths = Int(min(value * 10, 1e18) + 0.5)
    return tenths >= 100 || tenths % 10 == 0 ? "\((tenths + 5) / 10)" : "\(tenths / 10).\(tenths % 10)"
  }

  private static func size(_ bytes: Double) -> String {
    scaled(bytes, [(1, "B"), (1024, "KiB"), (1_048_576, "MiB"), (1_073_741_824, "GiB")])
  }

  private static func duration(_ milliseconds: Double) -> String {
    scaled(milliseconds, [(1, "ms"), (1000, "s"), (60_000, "m"), (3_600_000, "h"), (86_400_000, "d")])
  }

  private static func scaled(_ value: Double, _ units: [(size: Double, name: String)]) -> String {
    let unit = units.last { $0.size <= value } ?? units[0]
    return decimal(value / unit.size) + unit.name
  }
}

extension JSONValue {
  /// The elements of a member that is an array.
  func rows(_ name: String) -> [JSONValue] {
    var (elements, rows) = (self[name]?.elements(), [JSONValue]())
    while let element = elements?.next() { rows.append(element) }
    return rows
  }

  /// A member that is a count; 0 if it is absent.
  func amount(_ name: String) -> Double { Double(max(0, self[name]?.integer ?? 0)) }
}
