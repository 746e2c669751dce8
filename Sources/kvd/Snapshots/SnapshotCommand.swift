import ArgumentParser
import Glibc
import Reactor
import Wire

/// `kvd snapshot`: all that a cluster has, in one file.
struct SnapshotCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "snapshot", abstract: "Save all keys, logs and settings of a cluster to a file.",
    discussion: """
      The file gets its name when it is whole and was checked. `kvd restore` writes it into a cluster, and \
      `kvd serve --restore` founds one with it.
      """)
  @Argument(help: "The file; - for standard output.") var file: String
  @Option(help: "A node, as host:port. (default: KVD_HTTP, or 127.0.0.1:3000)") var node: String?
  @Flag(help: "Verify the file and say what it holds; no node is asked.") var check = false
  @Flag(help: "Save what the node has left of a cluster without a majority.") var partial = false
  @Flag(help: "Let an empty or partial snapshot replace a complete one.") var force = false
  @OptionGroup var token: TokenFlags

  func validate() throws {
    guard !check || (node == nil && !partial && !force) else {
      throw ValidationError("--check only reads a file: it takes no --node, --partial or --force.")
    }
  }

  func run() throws {
    var progress = ProgressLine()
    do {
      let report = try check ? describe(&progress) : save(&progress)
      progress.clear()
      if let report { try StandardOutput.write(report + "\n") }
    } catch {
      progress.clear()
      writeError("kvd: \(error)\n")
      throw ExitCode.failure
    }
  }

  private func describe(_ progress: inout ProgressLine) throws -> String {
    let snapshot = try SnapshotFile(checking: file) { progress.show("checking: \($0) %") }
    return """
      \(snapshot.name): \(snapshot.summary)
      taken: \(timestamp(snapshot.origin.machineTime))
      bytes: \(snapshot.size)
      logs: \(snapshot.logCount)
      maps with settings: \(snapshot.modes.count)
      """
  }

  /// Returns what to tell the user; nil if the snapshot itself went to standard output.
  private func save(_ progress: inout ProgressLine) throws -> String? {
    let address = node.map(Target.address) ?? Target.home
    let target = try Target("http://\(address)/v1/snapshot\(partial ? "?partial=true" : "")")
    var count = 0
    func note(_ bytes: [UInt8]) {
      count += bytes.count
      progress.show("saving: \(count >> 20) MiB")
    }
    if try file == "-" || redirectOutput() {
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
    return "\(file): \(snapshot.summary)"
  }

  /// A cluster that has just lost its data must not destroy its own backup.
  private func protectOldFile(from new: SnapshotFile) throws(ClientFailure) {
    guard new.isEmpty || new.origin.isPartial, let old = try? SnapshotFile(checking: file), !old.isEmpty,
      new.isEmpty || !old.origin.isPartial
    else { return }
    throw ClientFailure(
      description: "the new snapshot is \(new.isEmpty ? "empty" : "partial"), and \(file) has \(old.summary). It was "
        + "not replaced: name another file, or say --force.")
  }

  /// Makes a pipe or a device the standard output: no file may take its place. Returns false for a file, or a new name.
  ///
  /// - Throws: `ClientFailure` if it can't be written to, as a folder can't.
  private func redirectOutput() throws(ClientFailure) -> Bool {
    try DraftFile.refuseForeignLinks(file)
    var status = stat()
    guard stat(file, &status) == 0, status.st_mode & S_IFMT != S_IFREG else { return false }
    let descriptor = open(file, O_WRONLY | O_CLOEXEC)
    guard descriptor >= 0, dup2(descriptor, 1) == 1 else { throw DraftFile.failure(file) }
    if descriptor != 1 { close(descriptor) }
    return true
  }
}

extension Target {
  /// Gets a snapshot piece by piece, to its end.
  ///
  /// - Throws: `ReactorError` or `ClientFailure`, also if the snapshot breaks off, and what `receive` throws.
  func downloadSnapshot(fields: [String] = [], _ receive: ([UInt8]) throws -> Void) throws {
    var framing = SnapshotFraming()
    let response = try withoutActuallyEscaping(receive) { receive in
      // Longer than a node looks for the owner of a partition.
      try request("GET", fields: fields, patience: 90) { bytes in
        framing.consume(bytes)
        try receive(bytes)
      }
    }
    guard response.status == 200 else {
      throw ClientFailure(description: "\(address): \(problemDetail(response.body))")
    }
    guard framing.isComplete else {
      throw ClientFailure(description: "the snapshot of \(address) broke off. Try again, or ask another node.")
    }
  }
}

/// The explanation in the body of an error.
func problemDetail(_ body: [UInt8]) -> String {
  body.withUnsafeBytes { JSONValue.string("detail", in: $0) } ?? String(decoding: body, as: UTF8.self)
}
