import Wire

/// The two response heads that nearly all answers have. They have the same bytes as those of `ResponseHead`, but are
/// put together from pieces that stay the same for many answers.
///
/// This is a handle to memory. Call `deallocate` to free it.
@frozen public struct PlainHead {
  /// The most bytes that `writeFound` and `writeStored` touch, those behind the head included.
  @inlinable @inline(always) package static var maximumCount: Int { 336 }

  /// The beginning of the head of a value that was found, up to the revision; the end of either head; and epochs of
  /// revisions. A node's partitions have a few, most of them in a row: each has the place that its last bits say, with
  /// its digits and a dash, their count in byte 11, and its number in the last four bytes.
  @usableFromInline let beginning: UnsafeMutableRawPointer
  @usableFromInline let end: UnsafeMutableRawPointer
  @usableFromInline let epochs: UnsafeMutableRawPointer
  /// Eight bytes for each partition: its digits and a dash, and their count in the last byte.
  @usableFromInline let partitions: UnsafeMutableRawPointer
  /// The length and type of content that the beginning tells of, and its bytes.
  @usableFromInline var content = UInt64.max
  @usableFromInline var beginningCount = 0

  /// Bytes that are copied of each piece, whatever its count, and of a beginning with a long content type.
  @inlinable @inline(always) static var usualBeginning: Int { 112 }
  @inlinable @inline(always) static var longBeginning: Int { 176 }
  @inlinable @inline(always) static var endRoom: Int { 48 }
  @inlinable @inline(always) static var epochRoom: Int { 16 }
  @inlinable @inline(always) static var epochPlaces: Int { 4 }
  /// Bytes of the end: the quote, Date, the empty line.
  @inlinable @inline(always) static var endCount: Int { 42 }

  /// Makes the pieces; `setDate` has to be called before anything is written.
  package init() {
    let count = Self.longBeginning + Self.endRoom + Self.epochPlaces * Self.epochRoom + partitionCount * 8
    beginning = .allocate(byteCount: count, alignment: 64)
    beginning.initializeMemory(as: UInt8.self, repeating: 0, count: count)
    end = beginning + Self.longBeginning
    epochs = end + Self.endRoom
    partitions = epochs + Self.epochPlaces * Self.epochRoom
    note(Epoch(0))
    for number in 0..<partitionCount { note(PartitionID(UInt16(number))) }
  }

  /// Frees the pieces; nothing may be written afterwards.
  package func deallocate() { beginning.deallocate() }

  /// Makes the 29 bytes at `date` the date of the heads from now on.
  package func setDate(_ date: UnsafeRawPointer) {
    let bytes = end.assumingMemoryBound(to: UInt8.self)
    let at = Text.write("\"\r\nDate: ", to: bytes)
    (end + at).copyMemory(from: date, byteCount: 29)
    let count = at + 29 + Text.write("\r\n\r\n", to: bytes + at + 29)
    precondition(count == Self.endCount, "the end of a head has another length")
  }

  /// Writes what `ResponseHead.write(into:date:)` writes for a value that was found, of a content type with a code, and
  /// answers how many bytes that are.
  @inlinable @inline(always)
  package mutating func writeFound(
    contentLength: Int, contentType: UInt8, revision: Revision, to room: UnsafeMutableRawPointer
  ) -> Int {
    let wanted = UInt64(truncatingIfNeeded: contentLength) &<< 8 | UInt64(contentType)
    if wanted != content { begin(contentLength, contentType) }
    room.copyMemory(from: beginning, byteCount: Self.usualBeginning)
    if beginningCount > Self.usualBeginning {
      let rest = Self.longBeginning &- Self.usualBeginning
      (room + Self.usualBeginning).copyMemory(from: beginning + Self.usualBeginning, byteCount: rest)
    }
    return beginningCount &+ writeRevisionAndEnd(revision, to: room + beginningCount)
  }

  /// The same for a value that was stored.
  @inlinable @inline(always)
  package mutating func writeStored(
    isNew: Bool, revision: Revision, to room: UnsafeMutableRawPointer
  ) -> Int {
    let bytes = room.assumingMemoryBound(to: UInt8.self)
    let at =
      isNew
      ? Text.write("HTTP/1.1 201 Created\r\nContent-Length: 0\r\nETag: \"", to: bytes)
      : Text.write("HTTP/1.1 200 OK\r\nContent-Length: 0\r\nETag: \"", to: bytes)
    return at &+ writeRevisionAndEnd(revision, to: room + at)
  }

  /// Adds `Kvd-TTL`, unless it is 0, to the head that ends at `end`. Returns the new end.
  @inlinable @inline(never)
  package static func add(timeToLive: UInt64, before end: UnsafeMutableRawPointer) -> UnsafeMutableRawPointer {
    guard timeToLive > 0 else { return end }
    var at = end.assumingMemoryBound(to: UInt8.self) - 2
    at += Text.write("Kvd-TTL: ", to: at)
    at += Text.writeRoomyDecimal(timeToLive, to: at)
    return UnsafeMutableRawPointer(at + Text.write("ms\r\n\r\n", to: at))
  }

  /// The end of both: the revision, as `Text.writeRevision` writes it, and everything behind it.
  @inlinable @inline(always)
  mutating func writeRevisionAndEnd(_ revision: Revision, to room: UnsafeMutableRawPointer) -> Int {
    let bytes = room.assumingMemoryBound(to: UInt8.self)
    let partition = place(of: revision.partition).load(as: UInt64.self)
    room.storeBytes(of: partition, as: UInt64.self)
    var at = Int(truncatingIfNeeded: UInt64(littleEndian: partition) &>> 56)
    let epoch = place(of: revision.epoch)
    if epoch.load(fromByteOffset: 12, as: UInt32.self) != revision.epoch.rawValue { note(revision.epoch) }
    (room + at).copyMemory(from: epoch, byteCount: Self.epochRoom)
    at &+= Int(epoch.load(fromByteOffset: 11, as: UInt8.self))
    let offset = revision.offset.rawValue
    at &+=
      offset < 100_000_000
      ? Text.writeShortDecimal(UInt32(truncatingIfNeeded: offset), to: bytes + at)
      : Text.writeLongDecimal(offset, to: bytes + at)
    (room + at).copyMemory(from: end, byteCount: Self.endRoom)
    return at &+ Self.endCount
  }

  @usableFromInline @inline(never)
  mutating func begin(_ contentLength: Int, _ contentType: UInt8) {
    let bytes = beginning.assumingMemoryBound(to: UInt8.self)
    var at = Text.write("HTTP/1.1 200 OK\r\nContent-Length: ", to: bytes)
    at += Text.writeDecimal(UInt64(truncatingIfNeeded: contentLength), to: bytes + at)
    at += Text.write("\r\nContent-Type: ", to: bytes + at)
    let spelling = ContentType.spelling(of: contentType)
    (beginning + at).copyMemory(from: spelling.utf8Start, byteCount: spelling.utf8CodeUnitCount)
    at += spelling.utf8CodeUnitCount
    at += Text.write("\r\nCache-Control: no-cache\r\nETag: \"", to: bytes + at)
    precondition(at <= Self.longBeginning, "a content type with a code is too long")
    content = UInt64(truncatingIfNeeded: contentLength) << 8 | UInt64(contentType)
    beginningCount = at
  }

  @inlinable @inline(always)
  func place(of partition: PartitionID) -> UnsafeMutableRawPointer {
    partitions + (Int(partition.rawValue) & (partitionCount &- 1)) &* 8
  }

  private func note(_ partition: PartitionID) {
    let bytes = place(of: partition).assumingMemoryBound(to: UInt8.self)
    let count = Text.writeDecimal(UInt64(partition.rawValue), to: bytes)
    bytes[count] = UInt8(ascii: "-")
    bytes[7] = UInt8(count + 1)
  }

  @inlinable @inline(always)
  func place(of epoch: Epoch) -> UnsafeMutableRawPointer {
    epochs + Int(truncatingIfNeeded: epoch.rawValue) & (Self.epochPlaces &- 1) &* Self.epochRoom
  }

  @usableFromInline @inline(never)
  func note(_ epoch: Epoch) {
    let place = place(of: epoch)
    let bytes = place.assumingMemoryBound(to: UInt8.self)
    let count = Text.writeDecimal(UInt64(epoch.rawValue), to: bytes)
    bytes[count] = UInt8(ascii: "-")
    bytes[11] = UInt8(count + 1)
    place.storeBytes(of: epoch.rawValue, toByteOffset: 12, as: UInt32.self)
  }
}
