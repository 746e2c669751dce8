import Basics
import ServerWire
import Wire

/// One range of a `Range` field (RFC 9110, section 14.1.2).
package struct ByteRange {
  /// The first and last byte. A negative first one counts from the end.
  private let first: Int64
  private let last: Int64

  /// A longer field is malformed. Two 64-bit numbers need 47 bytes.
  private static var maximumField: Int { 128 }
  /// Selects no bytes, as for HEAD.
  package static var empty: ByteRange { ByteRange(FrameBounds(least: .max, most: .max))! }

  /// Nil for other units and for several ranges, which get the whole value. A malformed range selects nothing.
  package init?(field: UnsafeRawBufferPointer) {
    guard UnsafeRawBufferPointer(rebasing: field.prefix(6)).equalsIgnoringCase("bytes="),
      !field.contains(UInt8(ascii: ","))
    else { return nil }
    guard field.count <= Self.maximumField else {
      (first, last) = (.max, .max)
      return
    }
    let parts: [String] = field.dropFirst(6).drop { $0 == UInt8(ascii: " ") }.split(
      separator: UInt8(ascii: "-"), omittingEmptySubsequences: false
    ).map { String(decoding: $0, as: UTF8.self) }
    let isValid: Bool = parts.count == 2 && parts.joined().utf8.allSatisfy { $0 >= 0x30 && $0 <= 0x39 }
    let numbers: [Int64?] = isValid ? parts.map { $0.isEmpty ? nil : Int64($0) ?? .max } : [nil, nil]
    (first, last) =
      switch (numbers[0], numbers[1]) {
      case (let start?, let end): (start, end ?? .max)
      case (nil, let count?) where count > 0: (-count, .max)
      default: (.max, .max)
      }
  }

  /// A relayed get carries it in place of a counter's bounds, and `If-Range` in place of a JSON pointer.
  init?(_ bounds: FrameBounds) {
    guard bounds.least != .min else { return nil }
    (first, last) = (bounds.least, bounds.most)
  }

  /// That encoding.
  package var bounds: FrameBounds { FrameBounds(least: first, most: last) }

  /// The selected bytes of a value; nil if there are none.
  package func resolved(in count: Int) -> Range<Int>? {
    let (start, end): (Int, Int) = (first < 0 ? max(0, count + Int(first)) : Int(first), min(Int(last), count - 1) + 1)
    return start < end ? start..<end : nil
  }

  /// Whether the value of `If-Range`, which is empty without that field, permits a range of this revision.
  package static func applies(to revision: Revision, ifRange validator: some Collection<UInt8>) -> Bool {
    guard !validator.isEmpty else { return true }
    let tag: [UInt8] = Array(unsafeUninitializedCapacity: 64) { $1 = Text.writeRevision(revision, to: $0.baseAddress!) }
    return validator.elementsEqual([UInt8(ascii: "\"")] + tag + [UInt8(ascii: "\"")])
  }

  /// Reduces a result for another node to the selected bytes, which stay in the log.
  func cut(_ whole: OperationResult) -> OperationResult {
    let range: Range<Int> = resolved(in: whole.value.count) ?? 0..<0
    // A part needs a new checksum, and the whole record has one.
    guard range.count <= whole.value.count / 2 else { return whole }
    var result: OperationResult = whole
    (result.status, result.form, result.wholeLength) = (.partialContent, .value, UInt32(whole.value.count))
    result.value = UnsafeRawBufferPointer(rebasing: whole.value[range])
    return result
  }

  /// The record that carries such a result over a link. It has no key, and its offset is the whole value's length.
  ///
  /// - Parameter isLong: whether to leave out the value, which is then sent from the log.
  @inline(never)
  static func record(of part: OperationResult, isLong: Bool, _ shard: inout Shard) -> UnsafeRawBufferPointer {
    let head: RecordHead = RecordHead(
      kind: .put, epoch: Epoch(0), offset: Offset(UInt64(part.wholeLength)), time: 0,
      expiry: part.timeToLive > 0 ? shard.wall + part.timeToLive : 0, contentType: part.contentType)
    let (start, copied): (Int, Int) = (head.prefixCount, isLong ? 0 : part.value.count)
    let base: UnsafeMutableRawPointer = shard.turn.scratch.take(RecordLayout.padded(start + copied))
    head.write(to: base, length: start + part.value.count, mapCount: 0, keyCount: 0)
    if copied > 0 { (base + start).copyMemory(from: part.value.baseAddress!, byteCount: copied) }
    RecordLayout.seal(base, valueStart: start, value: part.value.baseAddress, valueCount: part.value.count)
    return UnsafeRawBufferPointer(start: base, count: start + copied)
  }
}
