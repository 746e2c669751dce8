import CommandSupport
import Glibc
import Journal
import ServerWire

/// A selection of a directory's files that cannot be changed, and takes no lock.
///
/// The journal takes every failure for damage, so this type records the causes.
final class ReadOnlyFiles: FileSystem {
  private final class File: RandomAccessFile {
    let length: Int
    private let descriptor: Int32
    private let fail: () -> StorageError

    init(_ descriptor: Int32, fail: @escaping () -> StorageError) {
      (self.descriptor, self.fail, length) = (descriptor, fail, max(0, lseek(descriptor, 0, SEEK_END)))
    }

    deinit { close(descriptor) }

    func read(into buffer: UnsafeMutableRawBufferPointer, at offset: Int) throws(StorageError) {
      var done: Int = 0
      while done < buffer.count {
        let count: Int = pread(descriptor, buffer.baseAddress! + done, buffer.count - done, offset + done)
        if count == 0 { errno = ENODATA }
        guard count > 0 || errno == EINTR else { throw fail() }
        done += max(0, count)
      }
    }

    func append(_ bytes: [UInt8]) throws(StorageError) { throw ReadOnlyFiles.refusal }
    func truncate(to length: Int) throws(StorageError) { throw ReadOnlyFiles.refusal }
    func sync() {}
    func evictFromCache() {}
  }

  let directory: String
  /// The names on the disk, by the names that the files had before they were set aside.
  private let actualNames: [String: String]
  /// Errors of the medium, which count as damage.
  private(set) var mediumErrors: Set<String> = []
  /// The first other error, which says nothing about the data.
  private var failure: StorageError?

  private static var refusal: StorageError { StorageError("the directory is open for reading only.") }

  init(_ directory: String, names: [String: String]) { (self.directory, actualNames) = (directory, names) }

  /// The names in a directory, sorted.
  static func list(_ directory: String) throws(StorageError) -> [String] {
    guard let folder = opendir(directory) else { throw unreadable(directory) }
    defer { closedir(folder) }
    var names: [String] = []
    while true {
      errno = 0
      guard let item = readdir(folder) else { break }
      names.append(String(cString: UnsafeRawPointer(item.pointer(to: \.d_name)!).assumingMemoryBound(to: CChar.self)))
    }
    guard errno == 0 else { throw unreadable(directory) }
    return names.sorted()
  }

  /// The error for `errno`.
  static func unreadable(_ path: String) -> StorageError {
    let cause = String(cString: strerror(errno))
    return StorageError("cannot read \(path): \(cause)")
  }

  var names: [String] { actualNames.keys.sorted() }

  /// Where a file is on the disk; nil if it is not selected.
  func locate(_ path: String) -> String? { actualNames[splitPath(path).name].map { "\(directory)/\($0)" } }

  /// Throws if a file could not be read for another reason than damage.
  func check() throws(StorageError) { if let failure { throw failure } }

  private func fail(_ path: String) -> StorageError {
    let (code, error): (Int32, StorageError) = (errno, Self.unreadable(path))
    if code == EIO { mediumErrors.insert(error.description) } else { failure = failure ?? error }
    return error
  }

  func open(directory: String) -> [String] { names }

  func open(file path: String, create: Bool) throws(StorageError) -> any RandomAccessFile {
    guard !create else { throw Self.refusal }
    guard let actual = locate(path) else { throw StorageError("\(path) is missing.") }
    let descriptor: Int32 = Glibc.open(actual, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
    guard descriptor >= 0 else { throw fail(actual) }
    return File(descriptor) { self.fail(actual) }
  }

  func read(_ path: String) -> [UInt8]? {
    guard let file = try? open(file: path, create: false) else { return nil }
    var bytes = [UInt8](repeating: 0, count: min(file.length, 1 << 20))
    return (try? bytes.withUnsafeMutableBytes { try file.read(into: $0, at: 0) }) == nil ? nil : bytes
  }

  func map(_ path: String) throws(StorageError) -> any FileContents { try MappedFile(locate(path) ?? path) }
  func createDraft(_ path: String) throws(StorageError) -> any Draft { throw Self.refusal }
  func rename(_ path: String, to name: String) throws(StorageError) { throw Self.refusal }
  func remove(_ path: String) {}
  func isMissing(_ path: String) -> Bool { access(path, F_OK) != 0 && errno == ENOENT }
  func freeBytes(in directory: String) -> Int? { nil }
}

/// The directory and the last component of a path.
func splitPath(_ path: String) -> (directory: String, name: String) {
  guard let slash = path.lastIndex(of: "/") else { return (".", path) }
  return (slash == path.startIndex ? "/" : String(path[..<slash]), String(path[slash...].dropFirst()))
}
