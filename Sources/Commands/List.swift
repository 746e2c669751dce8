import ArgumentParser
import CommandSupport
import Glibc
import Reactor

/// `kvd ls`: a table of the cluster's nodes, again every second on a terminal.
struct List: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "ls", abstract: "List the nodes of a cluster.",
    discussion: """
      PARTITIONS is the number of partitions that a node owns, REPLICAS the number that it stores, and COMMITS the \
      number of writes in its logs. CHECKSUM is green if the node's data matches the other replicas at the same \
      revision, and red if it differs. While writes continue, it shows the result and the share of partitions that \
      were compared, as in match(98%).
      """,
    aliases: ["list"])
  @Argument(help: ArgumentHelp("Same as --node.", valueName: "node")) var address: String?
  @Flag(help: "Print the table once instead of refreshing it on a terminal.") var once = false
  @Flag(help: "Print the node's view of the cluster as JSON, as GET /v1/cluster does.") var json = false
  @OptionGroup var connection: NodeOptions

  func execute() throws {
    let node = try connection.address(or: address)
    if json {
      let response = try node.target("/v1/cluster").request("GET", patience: 10)
      return try response.readJSON(from: node.authority) { try StandardOutput.write($0.bytes.string + "\n") }
    }
    let address = node.description
    guard isatty(1) == 1, !once else { return try printOnce(address) }
    while true {
      let lines: [String]
      do { lines = try ClusterTable(asking: address).lines(isColoured: true) } catch { lines = ["kvd: \(error)"] }
      // Home, each line with what was behind it cleared, and everything below.
      let text = "\u{1B}[H" + lines.map { $0 + "\u{1B}[K\n" }.joined() + "\u{1B}[J"
      try StandardOutput.write(text)
      sleep(1)
    }
  }

  private func printOnce(_ address: String) throws {
    let isColoured = isatty(1) == 1 && getenv("NO_COLOR") == nil
    var table = try ClusterTable(asking: address)
    // Nodes compute their checksums only after the first request. Under writes, a round takes about a second.
    for attempt in 0..<10 where !table.isComplete {
      usleep(attempt < 3 ? 100_000 : 300_000)
      table = try ClusterTable(asking: address, after: table)
    }
    try StandardOutput.write(table.lines(isColoured: isColoured).map { $0 + "\n" }.joined())
  }
}
