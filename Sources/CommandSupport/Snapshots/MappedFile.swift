import Glibc
import Reactor
import ServerWire

/// A file that is mapped for reading.
package final class MappedFile: FileContents {
  /// The whole file.
  package let bytes: UnsafeRawBufferPointer
  private var released = 0

  /// Bytes after which the pages that were read are unmapped, so that they don't count as the process's memory.
  private static var window: Int { 4 << 20 }

  /// - Parameter path: `-` for standard input, if that is a file.
  package init(_ path: String) throws(StorageError) {
    func unreadable() -> StorageError { StorageError("cannot read \"\(path)\": \(String(cString: strerror(errno)))") }
    let descriptor = path == "-" ? dup(0) : open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
    defer { if descriptor >= 0 { close(descriptor) } }
    var status = stat()
    guard descriptor >= 0, fstat(descriptor, &status) == 0 else { throw unreadable() }
    guard status.st_mode & S_IFMT == S_IFREG else {
      throw StorageError(
        path == "-"
          ? "a snapshot cannot be read from a pipe, since it is verified first: save it to a file."
          : "\"\(path)\" is not a regular file.")
    }
    let count = Int(status.st_size)
    let start = count > 0 ? mmap(nil, count, PROT_READ, MAP_SHARED, descriptor, 0) : nil
    guard start != MAP_FAILED else { throw unreadable() }
    if let start { madvise(start, count, Int32(MADV_SEQUENTIAL)) }
    bytes = UnsafeRawBufferPointer(start: start, count: count)
  }

  deinit { if let start = bytes.baseAddress { munmap(UnsafeMutableRawPointer(mutating: start), bytes.count) } }

  /// Unmaps the pages before `offset`, a few MiB at a time.
  package func release(upTo offset: Int) {
    if offset < released { released = 0 }
    while released + Self.window <= offset {
      madvise(UnsafeMutableRawPointer(mutating: bytes.baseAddress! + released), Self.window, MADV_DONTNEED)
      released += Self.window
    }
  }
}

extension SnapshotFile {
  /// Opens and verifies a file.
  ///
  /// - Parameter path: `-` for standard input, if that is a file.
  package convenience init(checking path: String, progress: (_ percent: Int) -> Void = { _ in }) throws(StorageError) {
    try self.init(
      verifying: MappedFile(path), name: path == "-" ? "standard input" : path, now: Clock.realtime() / 1_000_000,
      progress: progress)
  }
}
