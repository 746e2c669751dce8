import ArgumentParser
import CommandSupport
import KVClientCore
import ServerWire
import Wire

/// The arguments of `kvd maps` and `kvd logs`.
struct CatalogOptions: ParsableArguments {
  @Argument(help: "List only names that start with this prefix.") var prefix: String?
  @Flag(help: "Print one JSON object per line.") var json = false
  @OptionGroup var connection: NodeOptions

  /// Prints all pages of `/v1/maps` or `/v1/logs`.
  ///
  /// - Parameter cells: returns the table's row for an element.
  func print(_ resource: String, header: [String], cells: (JSONValue) -> [String]) throws {
    let node = try connection.address()
    let path = "/v1/\(resource)?prefix=" + URLText.encode(prefix ?? "", inQuery: true)
    var rows = [header]
    var warnings: [String] = []
    var query: String? = ""
    while let after = query {
      let response = try node.target(path + after).request("GET")
      guard response.status != 404 else {
        throw response.failure(from: node.authority, message: "\(node) cannot list \(resource): kvd 0.3.0 is required.")
      }
      query = try response.readJSON(from: node.authority) { page in
        var (elements, notices) = (page[resource]?.elements(), page["warnings"]?.elements())
        while let element = elements?.next() {
          if json { try StandardOutput.write(element.bytes.string + "\n") } else { rows.append(cells(element)) }
        }
        while let warning = notices?.next()?.plainText {
          if !warnings.contains(warning) { warnings.append(warning) }
        }
        return page["next"]?.plainText.map { "&after=" + URLText.encode($0, inQuery: true) }
      }
    }
    if !json { try StandardOutput.show(Array(alignColumns(rows).map { $0 + "\n" }.joined().utf8)) }
    for warning in warnings { printNotice("warning: \(warning)") }
  }
}

/// Returns the lines of a table. A cell that exceeds `widest` only shifts its own row.
func alignColumns(_ rows: [[String]], widest: Int = .max) -> [String] {
  let widths = rows[0].indices.map { column in rows.map { $0[column].count }.filter { $0 <= widest }.max() ?? 0 }
  return rows.map { row in
    let padded = zip(row.dropLast(), widths).map { $0 + String(repeating: " ", count: max(0, $1 - $0.count) + 2) }
    return padded.joined() + row[row.count - 1]
  }
}

/// `kvd maps`: lists the maps of a cluster.
struct Maps: ClientCommand {
  static let configuration = CommandConfiguration(abstract: "List maps with their key counts and settings.")
  @OptionGroup var options: CatalogOptions

  var json: Bool { options.json }

  func execute() throws {
    let header = ["NAME", "KEYS", "MODE", "TTL", "REPLICAS", "HISTORY", "EVICT", "QUOTA", "BYTES", "EVICTIONS", "SYNC"]
    try options.print("maps", header: header) { map in
      let settings = MapSettingsReport(map["settings"])
      let memory = [settings.evict ?? "default", settings.quota ?? "none", map.cell("bytes"), map.cell("evictions")]
      return [map.cell("name"), map.cell("keys")] + settings.fields.map(\.value) + memory
        + [settings.syncs ? "on" : "off"]
    }
  }
}

/// `kvd logs`: lists the ordered logs of a cluster.
struct Logs: ClientCommand {
  static let configuration = CommandConfiguration(abstract: "List ordered logs with their sizes and retention limits.")
  @OptionGroup var options: CatalogOptions

  var json: Bool { options.json }

  func execute() throws {
    try options.print("logs", header: ["NAME", "MESSAGES", "BYTES", "FIRST", "LAST", "KEEP"]) { log in
      let limits = [("messages", " messages"), ("age", ""), ("bytes", " bytes")].compactMap { name, unit in
        log["keep"].flatMap { $0[name] == nil ? nil : $0.cell(name) + unit }
      }
      let keep = limits.isEmpty ? "all" : limits.joined(separator: ", ")
      return ["name", "messages", "bytes", "first", "last"].map(log.cell) + [keep]
    }
  }
}

extension JSONValue {
  /// A member's string or number.
  func cell(_ name: String) -> String { self[name].map { $0.plainText ?? $0.bytes.string } ?? "-" }
}
