import ArgumentParser
import CommandSupport
import Glibc
import Reactor

/// `kvd health`: asks the node that runs here, for the health checks of containers.
///
/// It finds the node's address as the node itself did: from the words of the node's process, else the environment,
/// which both have from the container, else the configuration file.
struct Health: ClientCommand {
  static let configuration = CommandConfiguration(
    abstract: "Exit with 0 if a node is alive.",
    discussion: """
      Without --node or KVD_NODE, checks the node that runs on this machine or in this container, at the address that \
      it was started with.
      """)
  @OptionGroup var connection: NodeOptions

  func execute() throws {
    let node = try connection.explicitAddress() ?? Health.localNode()
    let response = try node.target("/livez").request("GET", patience: 2)
    guard response.status == 200 else { throw response.failure(from: node.authority) }
  }

  private static func localNode() throws -> NodeAddress {
    do {
      // Connecting to a wildcard address reaches this machine.
      return NodeAddress(authority: "\(try ServerSettings.http(flags: Serve.parse(wordsOfNode).flags))")
    } catch {
      throw ClientFailure(description: (error as? SettingError)?.sentence ?? "\(error)")
    }
  }

  /// The options of the first process here that serves; none if there is none to be seen.
  private static var wordsOfNode: [String] {
    guard let folder = opendir("/proc") else { return [] }
    defer { closedir(folder) }
    var pids: [Int32] = []
    while let entry = readdir(folder) {
      let name = withUnsafeBytes(of: entry.pointee.d_name) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
      if let pid = Int32(name), pid != getpid() { pids.append(pid) }
    }
    for pid in pids.sorted() {
      let line = readFile("/proc/\(pid)/cmdline", limit: 1 << 20) ?? []
      var words = line.dropLast().split(separator: 0, omittingEmptySubsequences: false).map {
        String(decoding: $0, as: UTF8.self)
      }
      guard let program = words.first, program == "kvd" || program.hasSuffix("/kvd") else { continue }
      words.removeFirst()
      if words.first == "serve" { words.removeFirst() }
      // Another command than `serve` is another client.
      if words.first?.hasPrefix("-") != false { return words }
    }
    return []
  }
}
