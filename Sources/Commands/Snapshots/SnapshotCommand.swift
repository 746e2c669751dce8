import ArgumentParser
import CommandSupport
import Glibc
import Reactor
import ServerWire
import Wire

/// `kvd snapshot`: all that a cluster has, in one file.
struct SnapshotCommand: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "snapshot", abstract: "Save all keys, logs and settings of a cluster to a file.",
    discussion: """
      The file is created or replaced only after the snapshot is complete and verified. Load it with `kvd restore`, or \
      start a new cluster from it with `kvd serve --restore`.
      """)
  @Argument(help: "File to write; - for standard output.", completion: .file()) var file: String
  @Flag(help: "Verify and describe an existing file, without connecting to a node.") var check = false
  @Flag(help: "Save the node's remaining data if the cluster has no majority.") var partial = false
  @Flag(help: "Allow an empty or partial snapshot to replace a complete one.") var force = false
  @OptionGroup var connection: NodeOptions

  func validate() throws {
    guard !check || (connection.node == nil && !partial && !force) else {
      throw ValidationError("--check cannot be combined with --node, --partial or --force.")
    }
  }

  func execute() throws {
    var progress = ProgressLine()
    defer { progress.clear() }
    let report = try check ? describe(&progress) : save(&progress)
    progress.clear()
    if let report { try StandardOutput.write(report + "\n") }
  }

  private func describe(_ progress: inout ProgressLine) throws -> String {
    let snapshot = try SnapshotFile(checking: file) { progress.show("checking: \($0) %") }
    return """
      \(snapshot.info.name): \(snapshot.info.summary)
      taken: \(timestamp(snapshot.info.origin.machineTime))
      bytes: \(snapshot.size)
      logs: \(snapshot.info.logCount)
      maps with settings: \(snapshot.info.modes.count)
      """
  }

  /// Returns what to tell the user; nil if the snapshot itself went to standard output.
  private func save(_ progress: inout ProgressLine) throws -> String? {
    let target = try connection.address().target("/v1/snapshot\(partial ? "?partial=true" : "")")
    var count = 0
    func note(_ bytes: [UInt8]) {
      count += bytes.count
      progress.show("saving: \(count >> 20) MiB")
    }
    if try file == "-" || StandardOutput.redirect(toSpecialFile: file) {
      guard isatty(1) == 0 else { throw ValidationError("A snapshot is binary. Specify a file, or use a pipe.") }
      try target.downloadSnapshot { bytes in
        try StandardOutput.write(bytes)
        note(bytes)
      }
      try StandardOutput.write([], isLast: true)
      return nil
    }
    let draft = try DraftFile(file)
    try target.downloadSnapshot { bytes in
      try draft.write(bytes)
      note(bytes)
    }
    let snapshot = try SnapshotFile(checking: draft.path) { progress.show("checking: \($0) %") }
    if !force { try protectOldFile(from: snapshot) }
    try draft.finish()
    return "\(file): \(snapshot.info.summary)"
  }

  /// A cluster that has just lost its data must not destroy its own backup.
  private func protectOldFile(from new: SnapshotFile) throws(ClientFailure) {
    guard new.info.isEmpty || new.info.origin.isPartial, let old = try? SnapshotFile(checking: file), !old.info.isEmpty,
      new.info.isEmpty || !old.info.origin.isPartial
    else { return }
    throw ClientFailure(
      description:
        "the new snapshot is \(new.info.isEmpty ? "empty" : "partial"), and \(file) has \(old.info.summary). It was "
        + "not replaced. Choose another file, or use --force.")
  }
}

extension StandardOutput {
  /// Redirects standard output to a pipe or device, which must not be replaced by a file. Returns false for a regular
  /// file or a new name.
  ///
  /// - Throws: `ClientFailure` if it cannot be opened for writing.
  static func redirect(toSpecialFile file: String) throws(ClientFailure) -> Bool {
    try DraftFile.refuseForeignLinks(file)
    var status = stat()
    guard stat(file, &status) == 0, status.st_mode & S_IFMT != S_IFREG else { return false }
    let descriptor = open(file, O_WRONLY | O_CLOEXEC)
    guard descriptor >= 0, dup2(descriptor, 1) == 1 else { throw DraftFile.failure(file) }
    if descriptor != 1 { close(descriptor) }
    return true
  }
}
