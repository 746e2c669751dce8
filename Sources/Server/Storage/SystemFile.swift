import Glibc
import Journal
import ServerWire

/// An open file of the machine's file system.
///
/// Writes bypass the page cache (`O_DIRECT`) where the file system permits it. The cache would cost more CPU time than
/// all the rest of the journal, and would count against a container's memory. Direct writes must be aligned, so the
/// journal syncs whole blocks. No block with synced bytes is written again.
final class SystemFile: RandomAccessFile {
  let length: Int
  private let path: String
  private let descriptor: Int32
  /// The end of the file, from the block at `tailOffset` on. It is empty unless the file was created.
  private let tail: UnsafeMutableRawBufferPointer
  private var (tailOffset, tailCount): (Int, Int) = (0, 0)
  private var isDirect: Bool
  /// The size of the file, including the zeros at its end.
  private var allocated: Int = 0

  private static var blockSize: Int { 4096 }
  /// The file grows by at least so many bytes, because a sync that changes its size also has to write its metadata.
  private static var growth: Int { 64 << 10 }

  init(_ path: String, create: Bool) throws(StorageError) {
    self.path = path
    descriptor = open(path, O_CLOEXEC | (create ? O_RDWR | O_CREAT | O_EXCL : O_RDONLY), 0o600)
    guard descriptor >= 0 else { throw Self.failure("open", path) }
    length = max(0, lseek(descriptor, 0, SEEK_END))
    tail = .allocate(byteCount: create ? 1 << 20 : 0, alignment: Self.blockSize)
    // Given to `open`, an unsupported flag would fail after the file was created.
    isDirect = create && fcntl(descriptor, F_SETFL, __O_DIRECT) == 0
  }

  deinit {
    close(descriptor)
    tail.deallocate()
  }

  private static func failure(_ action: String, _ path: String) -> StorageError {
    StorageError("cannot \(action) \(path): \(String(cString: strerror(errno)))")
  }

  /// Repeats a call that may transfer fewer bytes than it is asked to.
  private func transfer(_ count: Int, _ action: String, _ call: (_ done: Int) -> Int) throws(StorageError) {
    var done = 0
    while done < count {
      let result = call(done)
      if result == 0 { errno = EIO }
      // The device needs a larger alignment, or a short write has broken it.
      if result < 0, errno == EINVAL, exchange(&isDirect, with: false), fcntl(descriptor, F_SETFL, 0) == 0 { continue }
      guard result > 0 || errno == EINTR else { throw Self.failure(action, path) }
      done += max(0, result)
    }
  }

  func read(into buffer: UnsafeMutableRawBufferPointer, at offset: Int) throws(StorageError) {
    try transfer(buffer.count, "read") { pread(descriptor, buffer.baseAddress! + $0, buffer.count - $0, offset + $0) }
  }

  func append(_ bytes: [UInt8]) throws(StorageError) {
    var rest = bytes[...]
    while !rest.isEmpty {
      let chunk = rest.prefix(tail.count - tailCount)
      chunk.withUnsafeBytes { UnsafeMutableRawBufferPointer(rebasing: tail[tailCount...]).copyMemory(from: $0) }
      (tailCount, rest) = (tailCount + chunk.count, rest.dropFirst(chunk.count))
      if tailCount == tail.count { try flush() }
    }
  }

  /// Writes the tail.
  private func flush() throws(StorageError) {
    precondition(tailCount.isMultiple(of: Self.blockSize), "the journal syncs whole blocks")
    let growsAhead: Bool = tailOffset + tailCount > allocated && tailCount <= Self.growth / 4
    let count: Int = growsAhead ? Self.growth : tailCount
    let start = tail.baseAddress!
    memset(start + tailCount, 0, count - tailCount)
    try transfer(count, "write") { pwrite(descriptor, start + $0, count - $0, tailOffset + $0) }
    (allocated, tailOffset, tailCount) = (max(allocated, tailOffset + count), tailOffset + tailCount, 0)
  }

  func sync() throws(StorageError) {
    if tailCount > 0 { try flush() }
    if fdatasync(descriptor) != 0 { throw Self.failure("sync", path) }
  }

  func truncate(to length: Int) throws(StorageError) {
    if ftruncate(descriptor, length) != 0 { throw Self.failure("truncate", path) }
  }

  func evictFromCache() { posix_fadvise(descriptor, 0, 0, POSIX_FADV_DONTNEED) }
}
