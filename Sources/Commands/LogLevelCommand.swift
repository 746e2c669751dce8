import ArgumentParser
import CommandSupport
import ServerWire

/// `kvd log-level`: shows or changes the log level of a running node.
struct LogLevelCommand: ClientCommand {
  enum Level: String, CaseIterable, ExpressibleByArgument {
    case trace, debug, info, notice, warning, error, critical
  }

  static let configuration = CommandConfiguration(
    commandName: "log-level", abstract: "Show or change the log level of a running node.",
    discussion: "A change applies to one node until it restarts. The level debug logs every request, which is slow.")
  @Argument(help: "The new level.") var level: Level?
  @Flag(help: "Print the node's name and level as JSON.") var json = false
  @OptionGroup var connection: NodeOptions

  func execute() throws {
    let node = try connection.address()
    let target = try node.target("/v1/log-level" + (level.map { "?level=\($0)" } ?? ""))
    let response = try target.request(level == nil ? "GET" : "POST")
    guard response.status != 404 else {
      throw response.failure(from: node.authority, message: "\(node) has a fixed log level: kvd 0.4.0 is required.")
    }
    let text = try response.readJSON(from: node.authority) { json ? $0.bytes.string : $0.cell("level") }
    try StandardOutput.show(Array((text + "\n").utf8))
  }
}
