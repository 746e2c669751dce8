import ArgumentParser
import CommandSupport
import Glibc
import Journal
import ServerWire

/// The subcommands that read a node's files.
package enum DataCommands {
  /// In the order of `kvd --help`.
  package static var all: [any ParsableCommand.Type] { [InspectCommand.self, SnapshotCommand.self] }
}

/// `kvd inspect`: describes saved data without a node.
struct InspectCommand: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "inspect", abstract: "Verify and describe a data directory or a snapshot.",
    discussion: """
      Shows the cluster, its history, the keys per map, the last write and any damage. It needs no running node, and \
      changes no file. The exit code is 1 if a file is damaged, missing or unreadable.
      """)
  @Argument(help: "Data directory, snapshot or journal segment.", completion: .file()) var path: String
  @Option(help: .setAside) var setAside: SetAside?
  @Flag(help: "Print the report as JSON.") var json: Bool = false

  func execute() throws {
    let report: Inspection = try inspect()
    try StandardOutput.write(json ? report.json : report.text)
    guard report.damage.isEmpty else { throw StorageError("found damage in \(path).") }
  }

  private func inspect() throws -> Inspection {
    var status = stat()
    guard stat(path, &status) == 0 else { throw ReadOnlyFiles.unreadable(path) }
    if status.st_mode & S_IFMT == S_IFDIR {
      var report = try Inspection(SavedDirectory(path, setAside: setAside, verifiesAll: true))
      report.setAside = try ReadOnlyFiles.list(path).filter { SetAside.original($0) != nil }
      return report
    }
    guard setAside == nil else { throw ValidationError("--set-aside needs a directory.") }
    let (directory, name): (String, String) = splitPath(path)
    let original: String = SetAside.original(name) ?? name
    guard JournalArchive.number(ofSegment: original) != nil else { return try Inspection(snapshot: path) }
    let segment = try SavedDirectory(ReadOnlyFiles(directory, names: [original: name]), verifiesAll: true)
    guard segment.head != nil || !segment.damage.isEmpty else { throw StorageError("found no intact data in \(path).") }
    return try Inspection(segment)
  }
}

extension ArgumentHelp {
  static var setAside: ArgumentHelp {
    ArgumentHelp("Read the files that have this suffix instead of the current ones.", valueName: "suffix")
  }
}
