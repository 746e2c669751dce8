import Glibc
import Journal
import ServerWire

/// An open file of the machine's file system.
final class SystemFile: RandomAccessFile {
  let length: Int
  private let path: String
  private let descriptor: Int32

  init(_ path: String, create: Bool) throws(StorageError) {
    self.path = path
    descriptor = open(path, O_CLOEXEC | (create ? O_RDWR | O_CREAT | O_EXCL : O_RDONLY), 0o600)
    guard descriptor >= 0 else { throw Self.failure("open", path) }
    length = max(0, lseek(descriptor, 0, SEEK_END))
  }

  deinit { close(descriptor) }

  private static func failure(_ action: String, _ path: String) -> StorageError {
    StorageError("cannot \(action) \(path): \(String(cString: strerror(errno)))")
  }

  /// Repeats a call that may transfer fewer bytes than it is asked to.
  private func transfer(_ count: Int, _ action: String, _ call: (_ done: Int) -> Int) throws(StorageError) {
    var done = 0
    while done < count {
      let result = call(done)
      if result == 0 { errno = EIO }
      guard result > 0 || errno == EINTR else { throw Self.failure(action, path) }
      done += max(0, result)
    }
  }

  func read(into buffer: UnsafeMutableRawBufferPointer, at offset: Int) throws(StorageError) {
    try transfer(buffer.count, "read") { pread(descriptor, buffer.baseAddress! + $0, buffer.count - $0, offset + $0) }
  }

  func write(_ bytes: [UInt8], at offset: Int) throws(StorageError) {
    try transfer(bytes.count, "write") { done in
      bytes.withUnsafeBytes { pwrite(descriptor, $0.baseAddress! + done, $0.count - done, offset + done) }
    }
  }

  func sync() throws(StorageError) { if fdatasync(descriptor) != 0 { throw Self.failure("sync", path) } }

  func truncate(to length: Int) throws(StorageError) {
    if ftruncate(descriptor, length) != 0 { throw Self.failure("truncate", path) }
  }

  func evictFromCache() { posix_fadvise(descriptor, 0, 0, POSIX_FADV_DONTNEED) }
}
