import Wire

/// The text of `kvd top`.
struct TopScreen {
  private var summary: [String]
  /// The first row of each table is its header.
  private var tables: [[[String]]] = []

  /// - Parameter chosen: the tables to show; if empty, all that have rows.
  init(_ report: JSONValue, _ chosen: [TopTable]) {
    func rate(_ name: String) -> String { TopTable.rate(report.amount(name), report) }
    summary = [
      "nodes: \(report.rows("nodes").count)  connections: \(report.cell("connections"))  "
        + "requests/s: \(rate("requests"))  slow/s: \(rate("slow"))  failed/s: \(rate("failed"))"
    ]
    let missing = report.rows("missing").compactMap(\.plainText).joined(separator: ", ")
    if !missing.isEmpty { summary.append("warning: no data from \(missing) (unreachable, or an upgrade is under way)") }
    if report["scanning"]?.boolean == true { summary.append("Still scanning for the largest keys below 32 KiB.") }
    for table in chosen.isEmpty ? TopTable.allCases : chosen {
      let rows = report.rows(table.member).map { table.cells($0, report).map(Self.printable) }
      if !rows.isEmpty || !chosen.isEmpty { tables.append([table.header] + rows) }
    }
  }

  init(_ error: any Error) { summary = ["kvd: \(error)"] }

  /// Lays the tables out, shortening the longest ones until all fit.
  func lines(height: Int = .max, width: Int = .max) -> [String] {
    var rows = tables.map(\.count).max() ?? 0
    var lines: [String] = layOut(rows: rows, width: width)
    while rows > 2, lines.count > height {
      rows -= 1
      lines = layOut(rows: rows, width: width)
    }
    return lines.prefix(height).map { Self.clip($0, to: width) }
  }

  private func layOut(rows: Int, width: Int) -> [String] {
    var lines: [String] = summary.map(Self.printable)
    for table in tables {
      let shortened = table.prefix(rows).map { [Self.clip($0[0], to: max(24, width / 3))] + $0.dropFirst() }
      let aligned: [String] = alignColumns(shortened, widest: 80)
      guard table[0].last == TopTable.errorColumn, aligned.contains(where: { $0.count > width }) else {
        lines += [""] + aligned
        continue
      }
      // The errors would be cut off, so each gets a line of its own.
      let rest: [String] = alignColumns(shortened.map { Array($0.dropLast()) }, widest: 80)
      lines += ["", rest[0]] + zip(rest, shortened).dropFirst().flatMap { [$0, "  " + $1.last!] }
    }
    return lines
  }

  private static func clip(_ text: String, to width: Int) -> String {
    text.count > width ? text.prefix(width - 1) + "…" : text
  }

  /// Escapes what could control the terminal, start a line or reorder one.
  private static func printable(_ text: String) -> String {
    text.unicodeScalars.map { scalar in
      let properties = scalar.properties
      guard
        properties.isBidiControl
          || [.control, .lineSeparator, .paragraphSeparator].contains(properties.generalCategory)
      else { return String(scalar) }
      return "\\u" + ("000" + String(scalar.value, radix: 16)).suffix(4)
    }.joined()
  }
}
