import ArgumentParser
import Glibc
import Reactor
import Wire

/// `kvd restore`: writes what is in a snapshot into a cluster.
struct RestoreCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "restore", abstract: "Write a snapshot into a cluster.",
    discussion: """
      The whole file is checked before anything is written. Keys, logs and settings that the cluster has stay as they \
      are. What has expired since the snapshot was made isn't written. If this breaks off, run it again.
      """)
  @Argument(help: "The file of `kvd snapshot`; - for standard input, if that is a file.") var file: String
  @Option(help: "A node, as host:port. (default: KVD_HTTP, or 127.0.0.1:3000)") var to: String?
  @Flag(help: "Also write keys, logs and settings that the cluster has.") var replace = false
  @OptionGroup var token: TokenFlags

  func run() throws {
    var progress = ProgressLine()
    do {
      let snapshot = try SnapshotFile(checking: file) { progress.show("checking: \($0) %") }
      if snapshot.origin.isPartial {
        progress.clear()
        writeError("kvd: \(snapshot.name) is a partial snapshot: it may lack keys and recent writes.\n")
      }
      let restorer = Restorer(snapshot, address: to.map(Target.address) ?? Target.home, replaces: replace)
      restorer.onProgress = { progress.show("restoring: \($0) %") }
      restorer.onWarning = {
        progress.clear()
        writeError("kvd: \($0)\n")
      }
      try restorer.restore(above: snapshot.highestEpoch)
      progress.clear()
      print(restorer.summary)
      if restorer.failed == 0 { return }
    } catch {
      progress.clear()
      writeError("kvd: \(error)\n")
    }
    throw ExitCode.failure
  }
}
