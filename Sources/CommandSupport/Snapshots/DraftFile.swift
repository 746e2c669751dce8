import Glibc

/// A file that gets its name when it is complete and on the disk. Until then it is beside it, and is left there only if
/// the process is killed; the next one removes it. It is private, unless it replaces a file with other permissions.
package struct DraftFile: ~Copyable {
  private let target: String
  private let descriptor: Int32
  /// Where it is as long as it isn't complete.
  package let path: String

  /// - Parameter name: of the file, or of a symbolic link to it.
  /// - Throws: `ClientFailure` if it can't be made, or somebody else writes it.
  package init(_ name: String) throws(ClientFailure) {
    try DraftFile.refuseForeignLinks(name)
    let resolved = realpath(name, nil)
    defer { free(resolved) }
    let target = resolved.map { String(cString: $0) } ?? name
    let descriptor = try DraftFile.create(target + ".incomplete")
    self.descriptor = descriptor
    self.target = target
    path = target + ".incomplete"
    var (old, folder) = (stat(), stat())
    guard stat(target, &old) == 0, stat(DraftFile.folder(of: target), &folder) == 0 else { return }
    // In a folder like /tmp anybody may have placed the old file, to become the owner of the new one.
    guard old.st_uid == geteuid() || folder.st_mode & S_ISVTX == 0 else { return }
    // Only root may give a file away, and some file systems have no permissions.
    if fchown(descriptor, old.st_uid, old.st_gid) != 0 { _ = fchown(descriptor, .max, old.st_gid) }
    fchmod(descriptor, old.st_mode & 0o777)
  }

  /// Refuses a name that leads through a symbolic link of another user than this one and root.
  package static func refuseForeignLinks(_ name: String) throws(ClientFailure) {
    var path = name
    // As many links as the kernel follows.
    for _ in 0..<40 {
      var status = stat()
      guard lstat(path, &status) == 0, status.st_mode & S_IFMT == S_IFLNK else { return }
      guard status.st_uid == geteuid() || status.st_uid == 0 else {
        throw ClientFailure(description: "\(path) is another user's symbolic link: specify its target instead.")
      }
      var bytes = [UInt8](repeating: 0, count: 4096)
      let count = bytes.withUnsafeMutableBytes { readlink(path, $0.baseAddress!, $0.count) }
      guard count > 0 else { return }
      let next = String(decoding: bytes[..<count], as: UTF8.self)
      path = bytes[0] == UInt8(ascii: "/") ? next : folder(of: path) + "/" + next
    }
  }

  private static func folder(of path: String) -> String {
    path.utf8.lastIndex(of: UInt8(ascii: "/")).map { String(decoding: path.utf8[...$0], as: UTF8.self) } ?? "."
  }

  /// Makes a new file, and locks it. Whatever has the name is never written to: it may be a link to something else.
  private static func create(_ path: String) throws(ClientFailure) -> Int32 {
    let busy = ClientFailure(description: "another process is writing \(path)")
    // On NFS, an exclusive lock needs a descriptor that is open for writing (flock(2)).
    let flags: Int32 = O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC
    let writable: Int32 = open(path, O_RDWR | flags)
    let old: Int32 = writable >= 0 ? writable : open(path, O_RDONLY | flags)
    defer { if old >= 0 { close(old) } }
    guard old < 0 || flock(old, LOCK_EX | LOCK_NB) == 0 && isNamed(old, path) else { throw busy }
    if old >= 0 || errno != ENOENT, unlink(path) != 0, errno != ENOENT { throw failure(path) }
    let descriptor = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else { throw errno == EEXIST ? busy : failure(path) }
    guard flock(descriptor, LOCK_EX | LOCK_NB) == 0, isNamed(descriptor, path) else {
      close(descriptor)
      throw busy
    }
    return descriptor
  }

  private static func isNamed(_ descriptor: Int32, _ path: String) -> Bool {
    var (own, named) = (stat(), stat())
    return fstat(descriptor, &own) == 0 && lstat(path, &named) == 0 && own.st_ino == named.st_ino
  }

  deinit {
    // Once it is finished, another process may have made a draft of the same name.
    if DraftFile.isNamed(descriptor, path) { unlink(path) }
    close(descriptor)
  }

  /// Appends all bytes.
  package borrowing func write(_ bytes: [UInt8]) throws(ClientFailure) {
    var written = 0
    while written < bytes.count {
      let count = bytes.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress! + written, $0.count - written) }
      if count < 0 && errno != EINTR { throw DraftFile.failure(path) }
      written += max(count, 0)
    }
  }

  /// Waits until all that was written is on the disk.
  package borrowing func sync() throws(ClientFailure) {
    guard fsync(descriptor) == 0 || errno == EINVAL else { throw DraftFile.failure(path) }
  }

  /// Gives it its name, so that it survives a power cut.
  package borrowing func finish() throws(ClientFailure) {
    try sync()
    try DraftFile.rename(path, to: target)
  }

  /// Renames a file within its folder, and syncs the folder (fsync(2)).
  package static func rename(_ path: String, to name: String) throws(ClientFailure) {
    guard Glibc.rename(path, name) == 0 else { throw failure(name) }
    try syncFolder(of: name)
  }

  /// Makes the names in a file's folder durable.
  package static func syncFolder(of name: String) throws(ClientFailure) {
    let folder = open(folder(of: name), O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    // A folder that may be written but not read can't be synced.
    guard folder >= 0 || errno != EACCES else { return }
    defer { if folder >= 0 { close(folder) } }
    guard folder >= 0, fsync(folder) == 0 || errno == EINVAL else { throw failure(name) }
  }

  /// The error for a failed write, with the reason from `errno`.
  package static func failure(_ path: String) -> ClientFailure {
    ClientFailure(description: "cannot write \(path): \(String(cString: strerror(errno)))")
  }
}
