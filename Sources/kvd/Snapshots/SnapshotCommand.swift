import ArgumentParser
import Glibc
import Reactor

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
  @OptionGroup var token: TokenFlags

  func run() throws {
    do {
      let target = try Target("http://\(node.map(Target.address) ?? Target.home)/v1/snapshot")
      if try file == "-" || redirectOutput() {
        try target.download { bytes in try StandardOutput.write(bytes) }
        return try StandardOutput.write([], isLast: true)
      }
      let draft = try DraftFile(file)
      try target.download { bytes in try draft.write(bytes) }
      let snapshot = try SnapshotFile.check(draft.path)
      try draft.finish()
      print("\(file): \(snapshot.summary)")
    } catch {
      writeError("kvd: \(error)\n")
      throw ExitCode.failure
    }
  }

  /// Makes a pipe or a device the standard output: no file may take its place. Returns false for a file, or a new name.
  ///
  /// - Throws: `ClientFailure` if it can't be written to, as a folder can't.
  private func redirectOutput() throws(ClientFailure) -> Bool {
    var status = stat()
    guard stat(file, &status) == 0, status.st_mode & S_IFMT != S_IFREG else { return false }
    let descriptor = open(file, O_WRONLY | O_CLOEXEC)
    guard descriptor >= 0, dup2(descriptor, 1) == 1 else { throw DraftFile.failure(file) }
    if descriptor != 1 { close(descriptor) }
    return true
  }
}

/// A file that gets its name when it is whole: until then it is beside it, and is left there only if the process is
/// killed; the next one takes it over. It has the owner and permissions of the file that it replaces.
struct DraftFile: ~Copyable {
  private let target: String
  private let descriptor: Int32
  /// Where it is as long as it isn't whole.
  let path: String

  /// - Parameter name: of the file, or of a symbolic link to it.
  /// - Throws: `ClientFailure` if it can't be made, or somebody else writes it.
  init(_ name: String) throws(ClientFailure) {
    let resolved = realpath(name, nil)
    defer { free(resolved) }
    target = resolved.map { String(cString: $0) } ?? name
    path = target + ".incomplete"
    var old = stat()
    let replaces = stat(target, &old) == 0
    descriptor = try DraftFile.open(path, mode: replaces ? 0o600 : 0o666)
    guard replaces else { return }
    // Only root may give a file away, and some file systems have no permissions.
    if fchown(descriptor, old.st_uid, old.st_gid) != 0 { _ = fchown(descriptor, .max, old.st_gid) }
    fchmod(descriptor, old.st_mode & 0o777)
  }

  private static func open(_ path: String, mode: mode_t) throws(ClientFailure) -> Int32 {
    while true {
      let descriptor = Glibc.open(path, O_RDWR | O_CREAT | O_CLOEXEC, mode)
      guard descriptor >= 0 else { throw failure(path) }
      guard flock(descriptor, LOCK_EX | LOCK_NB) == 0 else {
        close(descriptor)
        throw ClientFailure(description: "another process is writing \(path)")
      }
      // Whoever had it may have given it its name since it was opened.
      var (own, named) = (stat(), stat())
      if fstat(descriptor, &own) == 0, stat(path, &named) == 0, own.st_ino == named.st_ino {
        guard ftruncate(descriptor, 0) == 0 else { throw failure(path) }
        return descriptor
      }
      close(descriptor)
    }
  }

  deinit {
    unlink(path)  // it isn't there any more if it was finished
    close(descriptor)
  }

  borrowing func write(_ bytes: [UInt8]) throws(ClientFailure) {
    var written = 0
    while written < bytes.count {
      let count = bytes.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress! + written, $0.count - written) }
      if count < 0 && errno != EINTR { throw DraftFile.failure(path) }
      written += max(count, 0)
    }
  }

  /// Gives it its name, once the disk has it.
  borrowing func finish() throws(ClientFailure) {
    guard fsync(descriptor) == 0 || errno == EINVAL, rename(path, target) == 0 else { throw DraftFile.failure(target) }
  }

  fileprivate static func failure(_ path: String) -> ClientFailure {
    ClientFailure(description: "\(path) can't be written: \(String(cString: strerror(errno)))")
  }
}

extension Target {
  /// Gets a long answer piece by piece, to its end.
  ///
  /// - Throws: `ReactorError` or `ClientFailure`, also if the answer breaks off, and what `receive` throws.
  fileprivate func download(_ receive: ([UInt8]) throws -> Void) throws {
    // Longer than a node looks for the owner of a partition.
    let response = try withoutActuallyEscaping(receive) { try request("GET", patience: 90, receive: $0) }
    guard response.status == 200 else {
      throw ClientFailure(description: "\(address): \(String(decoding: response.body, as: UTF8.self))")
    }
  }
}
