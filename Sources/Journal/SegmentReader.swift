import ServerWire

/// Reads and verifies the entries of one segment, and tells a torn tail from damage.
final class SegmentReader {
  enum Item {
    /// The payload is nil if it is damaged, and valid until the next call.
    case entry(EntryHeader, UnsafeRawBufferPointer?, JournalPosition)
    /// Synced bytes are unreadable, and it is unknown what they contained.
    case gap
  }

  /// Once `next` has returned nil, its length excludes a torn tail.
  private(set) var segment: JournalSegment
  private let file: (any RandomAccessFile)?
  private var offset = 0
  private var buffer = UnsafeMutableRawBufferPointer(start: nil, count: 0)
  private var buffered: Range<Int> = 0..<0
  /// The bytes that are known to have been synced.
  private var synced: Int
  /// Why the disk could not read some bytes.
  private(set) var readError: StorageError?

  private static var readSize: Int { 1 << 20 }
  private static var blockSize: Int { 4096 }

  /// - Parameter file: nil if it is missing.
  init(_ segment: JournalSegment, _ file: (any RandomAccessFile)?) {
    (self.segment, self.file) = (segment, file)
    if segment.isOpen {
      self.segment.length = max(segment.length, min(file?.length ?? EntryHeader.size, Int(UInt32.max) - 1))
    }
    synced = file != nil ? segment.length : self.segment.length
  }

  deinit { buffer.deallocate() }

  func next() -> Item? {
    guard offset < segment.length else { return nil }
    let position = JournalPosition(segment: segment.number, offset: offset)
    let header = header(at: offset)
    if let header, let payload = bytes(at: offset, count: header.length).map({ header.payload(in: $0, at: 0) }),
      header.matches(payload)
    {
      offset += header.length
      return .entry(header, payload, position)
    }
    guard wasSynced(offset) else {
      segment.length = offset
      return nil
    }
    segment.isDamaged = true
    offset = header.map { offset + $0.length } ?? findHeader(from: offset)?.offset ?? segment.length
    return header.map { .entry($0, nil, position) } ?? .gap
  }

  /// Unsynced blocks reach the disk in any order, so only an entry that was written after a sync proves anything.
  private func wasSynced(_ position: Int) -> Bool {
    var start = position
    while synced <= position, let (offset, header) = findHeader(from: start) {
      (synced, start) = (max(synced, Int(header.synced)), offset + header.length)
    }
    return synced > position
  }

  private func findHeader(from start: Int) -> (offset: Int, header: EntryHeader)? {
    for offset in stride(from: start, to: min(segment.length, file?.length ?? 0), by: 8) {
      if let header = header(at: offset) { return (offset, header) }
    }
    return nil
  }

  private func header(at offset: Int) -> EntryHeader? {
    bytes(at: offset, count: EntryHeader.size).flatMap { EntryHeader(verifying: $0, seed: segment.seed(at: offset)) }
  }

  /// Nil beyond the end. Bytes that the disk cannot read are returned as zeros, and count as damage.
  private func bytes(at start: Int, count: Int) -> UnsafeRawBufferPointer? {
    guard let file else { return nil }
    if start < buffered.lowerBound || start + count > buffered.upperBound {
      let end = min(segment.length, file.length, start + max(count, Self.readSize))
      guard start + count <= end else { return nil }
      buffered = start..<end
      if buffer.count < buffered.count {
        buffer.deallocate()
        buffer = .allocate(byteCount: buffered.count, alignment: 8)
      }
      let target = UnsafeMutableRawBufferPointer(rebasing: buffer.prefix(buffered.count))
      if (try? file.read(into: target, at: start)) == nil { readBlocks(of: file) }
    }
    return UnsafeRawBufferPointer(rebasing: buffer[(start - buffered.lowerBound)...].prefix(count))
  }

  /// Fills the buffer block by block, so that a bad block damages no other one.
  private func readBlocks(of file: any RandomAccessFile) {
    let start: Int = buffered.lowerBound
    for first in stride(from: start - start % Self.blockSize, to: buffered.upperBound, by: Self.blockSize) {
      let block: Range<Int> = (first..<first + Self.blockSize).clamped(to: buffered)
      let target = UnsafeMutableRawBufferPointer(rebasing: buffer[(block.lowerBound - start)...].prefix(block.count))
      do { try file.read(into: target, at: block.lowerBound) } catch {
        target.initializeMemory(as: UInt8.self, repeating: 0)
        (synced, readError) = (max(synced, block.upperBound), error)
      }
    }
  }
}
