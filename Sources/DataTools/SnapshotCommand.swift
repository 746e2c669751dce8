import ArgumentParser
import CommandSupport
import Glibc
import Node
import Reactor
import ServerWire
import Wire

/// `kvd snapshot`: all that a cluster has, in one file.
struct SnapshotCommand: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "snapshot", abstract: "Save all keys, logs and settings of a cluster to a file.",
    discussion: """
      The file is created or replaced only after the snapshot is complete and verified. Load it with `kvd restore`, or \
      start a new cluster from it with `kvd serve --restore`. With --from, the snapshot is built from the data \
      directories of stopped nodes, which are not changed.
      """)
  @Argument(help: "File to write; - for standard output.", completion: .file()) var file: String
  @Flag(help: "Verify and describe an existing file, without connecting to a node.") var check = false
  @Flag(help: "Save the node's remaining data if the cluster has no majority.") var partial = false
  @Flag(help: "Allow an empty or partial snapshot to replace a complete one.") var force = false
  @Option(
    help: ArgumentHelp("Read this data directory instead of a running node. Repeat for each node.", valueName: "dir"),
    completion: .directory)
  var from: [String] = []
  @Option(help: .setAside) var setAside: SetAside?
  @OptionGroup var connection: NodeOptions

  func validate() throws {
    guard !check || (connection.node == nil && !partial && !force) else {
      throw ValidationError("--check cannot be combined with --node, --partial or --force.")
    }
    guard from.isEmpty || (connection.node == nil && !check) else {
      throw ValidationError("--from cannot be combined with --node or --check.")
    }
    guard setAside == nil || !from.isEmpty else { throw ValidationError("--set-aside needs --from.") }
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
    let plan: MergePlan? = from.isEmpty ? nil : try plan(&progress)
    var count = 0
    func note(_ bytes: [UInt8]) {
      count += bytes.count
      progress.show("saving: \(count >> 20) MiB")
    }
    if try file == "-" || StandardOutput.redirect(toSpecialFile: file) {
      guard isatty(1) == 0 else { throw ValidationError("A snapshot is binary. Specify a file, or use a pipe.") }
      try produce(plan) { bytes in
        try StandardOutput.write(bytes)
        note(bytes)
      }
      try StandardOutput.write([], isLast: true)
      return nil
    }
    let draft = try DraftFile(file)
    try produce(plan) { bytes in
      try draft.write(bytes)
      note(bytes)
    }
    let snapshot = try SnapshotFile(checking: draft.path) { progress.show("checking: \($0) %") }
    if !force { try protectOldFile(from: snapshot) }
    try draft.finish()
    return "\(file): \(snapshot.info.summary)"
  }

  private func plan(_ progress: inout ProgressLine) throws -> MergePlan {
    try protectInput()
    var directories: [SavedDirectory] = []
    for path in from {
      progress.show("checking: \(path)")
      directories.append(try SavedDirectory(path, setAside: setAside, verifiesAll: false))
      progress.clear()
      directories.last!.damage.forEach(printNotice)
    }
    let plan = try MergePlan(directories)
    for warning in plan.warnings { printNotice("partial: \(warning)") }
    return plan
  }

  /// Passes on the snapshot of the plan, or else that of the node.
  private func produce(_ plan: MergePlan?, _ receive: ([UInt8]) throws -> Void) throws {
    guard let plan else {
      return try connection.address().target("/v1/snapshot\(partial ? "?partial=true" : "")").downloadSnapshot(receive)
    }
    try withoutActuallyEscaping(receive) { receive in
      var sink = SnapshotSink(plan.origin, maps: try plan.settings(), output: receive)
      try plan.read(into: &sink)
      try sink.finish()
    }
  }

  /// Refuses to write a file that a node of `--from` would take for its own.
  private func protectInput() throws(ClientFailure) {
    func resolve(_ path: String) -> String {
      guard let resolved = realpath(path, nil) else { return path }
      defer { free(resolved) }
      return String(cString: resolved)
    }
    let (directory, name): (String, String) = splitPath(resolve(file))
    if DirectoryListing.isDataFile(SetAside.original(name) ?? name), from.map(resolve).contains(resolve(directory)) {
      throw ClientFailure(description: "\(file) belongs to a data directory of --from. Choose another file.")
    }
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
