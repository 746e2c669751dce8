import CommandSupport
import Glibc
import Journal
import Node
import Reactor
import ServerWire

/// The machine's file system.
final class SystemFiles: FileSystem {
  private final class SystemDraft: Draft {
    private let file: DraftFile

    init(_ file: consuming DraftFile) { self.file = file }

    var path: String { file.path }

    func write(_ bytes: [UInt8]) throws(StorageError) {
      do { try file.write(bytes) } catch { throw StorageError(error.description) }
    }

    func sync() throws(StorageError) {
      do { try file.sync() } catch { throw StorageError(error.description) }
    }
  }

  func open(directory path: String) throws(StorageError) -> [String] {
    let isNew = mkdir(path, 0o700) == 0
    guard isNew || errno == EEXIST, access(path, W_OK | X_OK) == 0, let folder = opendir(path) else {
      throw StorageError("--data-dir: \(DraftFile.failure(path))")
    }
    // Otherwise a power failure could remove the directory with everything that was synced in it.
    do { if isNew { try DraftFile.syncFolder(of: path + "/../.") } } catch {
      throw StorageError("--data-dir: \(error)")
    }
    // The descriptors stay open, and hold the locks. Version 0.3.0 locks the directory, but NFS needs a writable file.
    let descriptors = [dirfd(folder), Glibc.open(path + "/lock", O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o600)]
    let results = descriptors.map { flock($0, LOCK_EX | LOCK_NB) == 0 ? 0 : errno }
    guard results.contains(0) || results.contains(EWOULDBLOCK) else {
      throw StorageError("--data-dir: cannot lock \(path): \(String(cString: strerror(results[1])))")
    }
    guard !results.contains(EWOULDBLOCK) else {
      throw StorageError("--data-dir: another node is using \(path). Each node needs its own directory.")
    }
    var names: [String] = []
    while let item = readdir(folder) {
      names.append(withUnsafeBytes(of: item.pointee.d_name) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) })
    }
    // Such a file would pass for a damaged one, and `kvd recover` would drop its data.
    for name in names.sorted() where Self.isInUse(name) && access("\(path)/\(name)", R_OK) != 0 && errno == EACCES {
      throw StorageError("--data-dir: cannot read \(path)/\(name): Permission denied. Check the file's owner and mode.")
    }
    return names
  }

  /// Whether a start may read a file of this name. Those that were set aside have a further suffix.
  private static func isInUse(_ name: String) -> Bool {
    ["state", "lineage", "promise"].contains(name) || name.hasPrefix("journal") && !name.contains(".")
      || name.hasPrefix("snapshot-") && name.hasSuffix(".kvd")
  }

  func read(_ path: String) -> [UInt8]? { readFile(path, limit: 1 << 16) }

  func map(_ path: String) throws(StorageError) -> any FileContents { try MappedFile(path) }

  func createDraft(_ path: String) throws(StorageError) -> any Draft {
    do { return SystemDraft(try DraftFile(path)) } catch { throw StorageError(error.description) }
  }

  func rename(_ path: String, to name: String) throws(StorageError) {
    do { try DraftFile.rename(path, to: name) } catch { throw StorageError(error.description) }
  }

  func writeHint(_ path: String, _ bytes: [UInt8]) {
    let descriptor: Int32 = Glibc.open(path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else { return }
    _ = write(descriptor, bytes, bytes.count)
    close(descriptor)
  }

  func remove(_ path: String) { unlink(path) }

  func isMissing(_ path: String) -> Bool { access(path, F_OK) != 0 && errno == ENOENT }

  func open(file path: String, create: Bool) throws(StorageError) -> any RandomAccessFile {
    try SystemFile(path, create: create)
  }

  func freeBytes(in directory: String) -> Int? {
    var status = statvfs()
    return statvfs(directory, &status) == 0 && status.f_blocks > 0
      ? Int(clamping: status.f_bavail &* status.f_frsize) : nil
  }
}
