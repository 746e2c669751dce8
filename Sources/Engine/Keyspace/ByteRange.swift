import Basics
import ServerWire
import Wire

/// One range of a `Range` field (RFC 9110, section 14.1.2).
package struct ByteRange {
  /// The first and last byte. A negative first one counts from the end.
  private let first: Int64
  private let last: Int64

  /// The most bytes that an owner copies out of a value. It sends the whole value from its log otherwise.
  private static var maximumCut: Int { 1 << 20 }

  /// Nil for other units and for several ranges, which get the whole value. A malformed range selects nothing.
  package init?(field: UnsafeRawBufferPointer) {
    guard UnsafeRawBufferPointer(rebasing: field.prefix(6)).equalsIgnoringCase("bytes="),
      !field.contains(UInt8(ascii: ","))
    else { return nil }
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

  /// A relayed get carries it in place of a counter's bounds.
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

  /// Reduces a result for another node to the length of the whole value, and a record with the selected bytes.
  func cut(_ whole: OperationResult, _ scratch: inout Scratch) -> OperationResult {
    let range: Range<Int> = resolved(in: whole.value.count) ?? 0..<0
    guard range.count <= Self.maximumCut else { return whole }
    var (result, bytes): (OperationResult, [UInt8]) = (OperationResult(stored: .partialContent, whole.revision), [])
    bytes.append(raw: whole.value.count)
    RecordHead.append(value: UnsafeRawBufferPointer(rebasing: whole.value[range]), whole.contentType, to: &bytes)
    (result.value, result.timeToLive) = (scratch.copy(bytes), whole.timeToLive)
    return result
  }

  /// Reads the value of such a result.
  package static func part(_ bytes: UnsafeRawBufferPointer) -> (total: Int, record: RecordView)? {
    (try? RecordView(checkingLayout: UnsafeRawBufferPointer(rebasing: bytes.dropFirst(8)))).map {
      (bytes.loadUnaligned(as: Int.self), $0)
    }
  }
}
