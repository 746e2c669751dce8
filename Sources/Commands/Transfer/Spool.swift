import CommandSupport
import Glibc

/// A sequence of bytes that moves to an unnamed temporary file when it outgrows a small buffer.
final class Spool {
  /// The first `fileCount` bytes are in the file, and the others in `tail`.
  private var fileCount = 0
  private var tail: [UInt8] = []
  private var descriptor: Int32?
  private var isFileUsable = true
  /// Not /tmp by default, which is often in memory.
  private let folder = getenv("TMPDIR").flatMap { $0.pointee == 0 ? nil : String(cString: $0) } ?? "/var/tmp"

  private static var bufferSize: Int { 8 << 20 }

  deinit { if let descriptor { close(descriptor) } }

  var count: Int { fileCount + tail.count }

  func append(_ bytes: UnsafeRawBufferPointer) { tail.append(contentsOf: bytes) }

  /// Starts a block: the unit in which bytes are read and removed. Returns its offset.
  func startBlock() -> Int {
    guard tail.count >= Self.bufferSize, isFileUsable else { return count }
    if writeTail() {
      fileCount += tail.count
      tail.removeAll(keepingCapacity: true)
    } else {
      // A container may have no writable folder.
      printNotice("warning: \(DraftFile.failure("a temporary file in \(folder)")). Using memory instead; set TMPDIR.")
      isFileUsable = false
    }
    return count
  }

  /// Removes the block at this offset, and all later ones.
  func truncate(to offset: Int) {
    tail.removeLast(min(tail.count, count - offset))
    fileCount = min(fileCount, offset)
  }

  func withBlock(_ range: Range<Int>, _ use: (UnsafeRawBufferPointer) throws -> Void) throws {
    guard range.lowerBound < fileCount, let descriptor else {
      return try tail.withUnsafeBytes { try use($0.part(range.lowerBound - fileCount..<range.upperBound - fileCount)) }
    }
    let block = UnsafeMutableRawBufferPointer.allocate(byteCount: range.count, alignment: 8)
    defer { block.deallocate() }
    guard pread(descriptor, block.baseAddress, range.count, range.lowerBound) == range.count else {
      throw ClientFailure(description: "cannot read a temporary file in \(folder).")
    }
    try use(UnsafeRawBufferPointer(block))
  }

  private func writeTail() -> Bool {
    if descriptor == nil {
      var path = Array((folder + "/kvd-" + String(repeating: "X", count: 6)).utf8CString)
      let file = mkstemp(&path)
      guard file >= 0 else { return false }
      unlink(path)
      descriptor = file
    }
    var written = 0
    while written < tail.count, let descriptor {
      let count = tail[written...].withUnsafeBytes { pwrite(descriptor, $0.baseAddress, $0.count, fileCount + written) }
      guard count > 0 else { return false }
      written += count
    }
    return true
  }
}
