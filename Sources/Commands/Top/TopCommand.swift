import ArgumentParser
import CommandSupport
import Glibc
import Wire

/// `kvd top`: shows `/v1/top`, refreshed every second on a terminal until `q` is pressed.
struct TopCommand: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "top", abstract: "Show hot keys, large keys, slow and failed requests, and clients.",
    discussion: "Covers the whole cluster. Rates are estimated from a sample of the last 10 seconds.")
  @Argument(help: "Show only these tables.") var tables: [TopTable] = []
  @Option(help: ArgumentHelp("Rows per table, up to 100.", valueName: "rows")) var limit = 10
  @Flag(help: "Print the tables once instead of refreshing them on a terminal.") var once = false
  @Flag(help: "Print all tables once as JSON, as GET /v1/top does.") var json = false
  @OptionGroup var connection: NodeOptions

  func validate() throws {
    guard (1...100).contains(limit) else { throw ValidationError("--limit must be a number from 1 to 100.") }
  }

  func execute() throws {
    let node = try connection.address()
    guard isatty(1) == 1, !once, !json else { return try printOnce(node) }
    // Only the first request may end the command: later, the node may just be restarting.
    var screen = try read(node) { TopScreen($0, tables) }
    var nodes: [NodeAddress] = members(startingWith: node) ?? [node]
    while true {
      var size = winsize()
      let isKnown = ioctl(1, UInt(TIOCGWINSZ), &size) == 0 && size.ws_row > 1 && size.ws_col > 1
      let lines = screen.lines(height: isKnown ? Int(size.ws_row) - 1 : 23, width: isKnown ? Int(size.ws_col) - 1 : 79)
      // Wrapping is off while drawing, because wide characters take two columns.
      try StandardOutput.write("\u{1B}[?7l\u{1B}[H" + lines.map { $0 + "\u{1B}[K\n" }.joined() + "\u{1B}[J\u{1B}[?7h")
      if Keyboard.waitForQuit(milliseconds: 1000) { return }
      do {
        screen = try read(nodes[0]) { TopScreen($0, tables) }
        nodes = members(startingWith: nodes[0], selected: node) ?? nodes
      } catch {
        screen = TopScreen(error)
        nodes.append(nodes.removeFirst())
      }
    }
  }

  /// The nodes to try in turn. The selected address stays among them, since it may be the only reachable one.
  private func members(startingWith node: NodeAddress, selected: NodeAddress? = nil) -> [NodeAddress]? {
    guard let report: ClusterReport = try? ClusterReport(asking: node.url) else { return nil }
    let others: [NodeAddress] = report.members.compactMap(\.http).map(node.member(at:)) + [selected ?? node]
    return [node] + others.filter { $0.authority != node.authority }
  }

  /// Waits up to 3 seconds for the scan for large keys, which the first request starts.
  private func printOnce(_ node: NodeAddress) throws {
    for remaining in (0...12).reversed() {
      let lines = try read(node) { report -> [String]? in
        let isWorthWaiting = report["scanning"]?.boolean == true && report.rows("missing").isEmpty
        if remaining > 0, isWorthWaiting { return nil }
        return json ? [report.bytes.string] : TopScreen(report, tables).lines()
      }
      if let lines { return try StandardOutput.show(Array(lines.map { $0 + "\n" }.joined().utf8)) }
      usleep(250_000)
    }
  }

  private func read<Value>(_ node: NodeAddress, _ body: (JSONValue) -> Value) throws -> Value {
    let response = try node.target("/v1/top?limit=\(limit)").request("GET")
    guard response.status != 404 else {
      throw response.failure(from: node.authority, message: "\(node) does not report activity: kvd 0.4.0 is required.")
    }
    return try response.readJSON(from: node.authority, body)
  }
}
