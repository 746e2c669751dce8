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
  @OptionGroup var connection: NodeOptions

  func execute() throws {
    let node = try connection.address(or: to)
    var progress = ProgressLine()
    defer { progress.clear() }
    let snapshot = try SnapshotFile(checking: file) { progress.show("checking: \($0) %") }
    if snapshot.origin.isPartial {
      progress.clear()
      printNotice("\(snapshot.name) is a partial snapshot: it may lack keys and recent writes.")
    }
    let restorer = Restorer(snapshot, address: node.description, replaces: replace)
    restorer.onProgress = { progress.show("restoring: \($0) %") }
    restorer.onWarning = {
      progress.clear()
      printNotice($0)
    }
    try restorer.restore(above: snapshot.highestEpoch)
    progress.clear()
    print(restorer.summary)
    guard restorer.failed == 0 else { throw ExitCode.failure }
  }
}
