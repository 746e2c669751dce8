/// A *touched* record repeats its key's value with another expiry. Clients go on to know the value by the revision that
/// it had before, so that record has that one too: in front of the content type, whose code is 255.
///
/// ```
/// u8   255
/// u8   length of what follows
/// u32  epoch   ┐ of the write that brought the value
/// u48  offset  ┘
/// u8   code of the content type, 0 if the value has none
///      its text, if the code is 255
/// ```
extension RecordView {
  /// Bytes in front of a content type's text.
  private static var touchCount: Int { 11 }
  /// The most bytes by which a touched record is longer than the one before.
  package static var touchRoom: Int { 2 + touchCount + 8 }
  /// The longest text of a content type that a touched record has room for.
  package static var maximumTouchedType: Int { 255 - touchCount }

  /// Bytes before the map's name of a touched record whose value was written with this content type.
  package static func touchedPrefix(_ type: RecordContentType) -> Int {
    RecordLayout.headerCount + 8 + 2 + touchCount + Int(type.literalCount)
  }

  /// Whether it only gave its key another expiry.
  @inlinable @inline(__always) package var isTouched: Bool { kindAndFlags & RecordLayout.isTouched != 0 }

  /// What a touched record has of the value's first one; nil for any other.
  private var touch: UnsafeRawBufferPointer? {
    guard isTouched, let text = contentTypeLiteral, text.count >= RecordView.touchCount else { return nil }
    return text
  }

  /// The revision that clients know the value by.
  @inlinable @inline(__always) package func tag(in partition: PartitionID) -> Revision {
    isTouched ? firstRevision(in: partition) : revision(in: partition)
  }

  @inline(never) @usableFromInline func firstRevision(in partition: PartitionID) -> Revision {
    guard let bytes = touch?.baseAddress else { return revision(in: partition) }
    let epoch = UInt32(littleEndian: bytes.loadUnaligned(as: UInt32.self))
    let low = UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: 4, as: UInt32.self))
    let high = UInt16(littleEndian: bytes.loadUnaligned(fromByteOffset: 8, as: UInt16.self))
    return Revision(partition: partition, epoch: Epoch(epoch), offset: Offset(UInt64(high) << 32 | UInt64(low)))
  }

  /// The content type that the value was written with; a literal points into the record.
  package var writtenContentType: RecordContentType {
    if let touch {
      let code = touch[RecordView.touchCount - 1]
      guard code == RecordLayout.literalContentType else { return RecordContentType(code: code) }
      return RecordContentType(literal: UnsafeRawBufferPointer(rebasing: touch[RecordView.touchCount...]))
    }
    return storedContentType
  }

  /// What stands in the place of the content type: in a touched record, the first revision too.
  package var storedContentType: RecordContentType {
    contentTypeLiteral.map { RecordContentType(literal: $0) } ?? RecordContentType(code: contentTypeCode)
  }

  /// Writes what a touched record of the same value has in place of the content type.
  ///
  /// - Parameter room: 255 bytes.
  /// - Returns: how many bytes it is; nil if the content type is too long for it.
  package func writeTouch(to room: UnsafeMutableRawPointer) -> Int? {
    let (type, first) = (writtenContentType, tag(in: PartitionID(0)))
    guard Int(type.literalCount) <= RecordView.maximumTouchedType else { return nil }
    room.storeBytes(of: first.epoch.rawValue.littleEndian, as: UInt32.self)
    room.storeBytes(of: first.offset.rawValue.littleEndian, toByteOffset: 4, as: UInt64.self)
    room.storeBytes(of: type.code, toByteOffset: 10, as: UInt8.self)
    if let text = type.literal {
      (room + RecordView.touchCount).copyMemory(from: text, byteCount: Int(type.literalCount))
    }
    return RecordView.touchCount + Int(type.literalCount)
  }

  /// Bytes of a record that has the same value, or none, and isn't touched.
  package func writtenCount(hasValue: Bool) -> Int {
    let end = hasValue ? length : valueStart
    return RecordLayout.headerCount + (hasExpiry ? 8 : 0) + writtenContentType.count + end - prefixCount
  }

  /// Writes this record as if the write that brought its value had given it its expiry: as many bytes as
  /// `writtenCount`, padded with zeros.
  package func writeAsWritten(to target: UnsafeMutableRawPointer, hasValue: Bool) {
    let first = tag(in: PartitionID(0))
    let head = RecordHead(
      kind: kind, epoch: first.epoch, offset: first.offset, time: time, expiry: expiry, contentType: writtenContentType)
    let count = writtenCount(hasValue: hasValue)
    target.storeBytes(of: 0, toByteOffset: RecordLayout.padded(count) - 8, as: UInt64.self)
    head.write(to: target, length: count, mapCount: mapCount, keyCount: keyCount)
    (target + head.prefixCount).copyMemory(from: base + prefixCount, byteCount: count - head.prefixCount)
    let start = head.prefixCount + mapCount + keyCount
    RecordLayout.seal(target, valueStart: start, valueHash: xxh3(target + start, count: count - start, seed: 0))
  }
}
