import ArgumentParser
import CommandSupport
import Glibc
import Reactor
import ServerWire

/// `kvd restore`: writes what is in a snapshot into a cluster.
struct RestoreCommand: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "restore", abstract: "Restore a snapshot into a running cluster.",
    discussion: """
      The whole file is verified before anything is written. Existing keys, logs and settings are kept, and expired \
      keys are skipped. An interrupted restore can safely be run again.
      """)
  @Argument(help: "Snapshot file; - for standard input, which must not be a pipe.", completion: .file()) var file:
    String
  @Option(help: ArgumentHelp("Same as --node.", valueName: "address")) var to: String?
  @Flag(help: "Overwrite existing keys, logs and settings.") var replace = false
  @Option(help: ArgumentHelp("Restore only the keys and settings of this map.", valueName: "name")) var map: String?
  @Option(help: "Restore only the keys of --map that start with this prefix, and no settings.") var prefix: String?
  @OptionGroup var connection: NodeOptions

  func validate() throws {
    guard map != "", prefix == nil || map != nil else {
      throw ValidationError("Name the map to restore, as in --map default.")
    }
  }

  func execute() throws {
    let node = try connection.address(or: to)
    var progress = ProgressLine()
    defer { progress.clear() }
    let snapshot = try SnapshotFile(checking: file) { progress.show("checking: \($0) %") }
    if snapshot.info.origin.isPartial {
      progress.clear()
      printNotice("\(snapshot.info.name) is a partial snapshot: it may lack keys and recent writes.")
    }
    var loader = try SnapshotLoader(
      snapshot, above: snapshot.info.highestEpoch, replaces: replace, isFounding: false,
      filter: SnapshotFilter(map: map, prefix: prefix ?? ""))
    var wasReached = false
    while let request = try loader.request(now: Clock.realtime() / 1_000_000) {
      let target = try node.target(request.target)
      let response = try Retry.untilAnswered(wasReached: wasReached) {
        try target.request(request.method, body: request.body, fields: request.fields)
      }
      wasReached = true
      guard loader.handle(status: response.status, body: response.body) else {
        let remedy =
          [401, 403].contains(response.status) ? " with a token that permits this (KVD_TOKEN or --token-file)" : ""
        throw ClientFailure(
          description: "\(node): \(problemDetail(response.body))\n\(loader.summary) before the error. "
            + "Run the command again\(remedy) to restore the rest.")
      }
      if !loader.warnings.isEmpty { progress.clear() }
      for warning in exchange(&loader.warnings, with: []) { printNotice(warning) }
      progress.show("restoring: \(loader.percent) %")
    }
    progress.clear()
    if let map, loader.count == 0 {
      let condition: String = prefix.map { " that start with \"\($0)\"" } ?? ""
      throw ClientFailure(
        description: "\(snapshot.info.name) has no keys in map \"\(map)\"\(condition). Try an older snapshot.")
    }
    try StandardOutput.write(loader.summary + "\n")
    guard loader.failed == 0 else { throw ExitCode.failure }
  }
}
