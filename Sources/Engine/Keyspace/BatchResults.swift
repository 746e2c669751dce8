import Basics
import ServerWire
import Wire

/// Builds the JSON or binary response to a batch in one buffer. Results may be added in any order.
package struct BatchResults {
  /// The members of a result whose length is bounded.
  struct Head {
    let status: Status
    var staleness: Staleness = .none
    let revision: Revision?
    var code: ErrorCode = .general

    /// Bytes of a result without its value, at most.
    static var maximumCount: Int { 128 }
  }

  /// An opening bracket, and then the elements as they were added, each followed by a comma. In the binary format,
  /// the columns and then the bodies.
  private var text = [UInt8(ascii: "[")]
  /// By index, with the comma.
  private var ranges: [Range<Int>]
  private var added = 0
  private var isInOrder = true
  /// The size that a byte of a value is assumed to have in JSON. After one value was encoded in vain, it is the worst
  /// case.
  private var expansion: Int = 1
  /// How far `copy` has come.
  private var copied: (results: Int, bytes: Int) = (0, 1)
  /// The text of the last epoch, which most partitions share.
  private var epoch: (number: Epoch?, digits: SIMD16<UInt8>, count: Int) = (nil, .zero, 0)

  private let isBinary: Bool
  /// Bytes in front of the first element.
  private let prefixCount: Int

  /// The media type of the binary format, and the bytes that each result takes in its columns.
  package static var binaryType: StaticString { "application/vnd.kvd.batch" }
  private static var columnBytes: Int { 24 }

  package init(count: Int, isBinary: Bool = false) {
    ranges = [Range<Int>](repeating: 0..<0, count: count)
    (self.isBinary, prefixCount) = (isBinary, isBinary ? 4 + count * Self.columnBytes : 1)
    guard isBinary else { return }
    text = [UInt8](repeating: 0, count: prefixCount)
    text.withUnsafeMutableBytes { $0.storeBytes(of: UInt32(count).bigEndian, as: UInt32.self) }
    copied.bytes = prefixCount
  }

  /// The Content-Type of the response.
  package var contentType: RecordContentType {
    guard isBinary else { return RecordContentType(code: ContentType.json) }
    return RecordContentType(
      literal: UnsafeRawBufferPointer(start: Self.binaryType.utf8Start, count: Self.binaryType.utf8CodeUnitCount))
  }

  /// Whether every operation has its result.
  @inline(__always) package var isComplete: Bool { added == ranges.count }
  /// Bytes of the elements, without separators.
  package private(set) var byteCount: Int = 0

  /// Adds an operation's result, unless its JSON may be longer than `capacity`.
  @discardableResult
  package mutating func add(_ result: OperationResult, at index: Int, capacity: Int = .max) -> Bool {
    guard result.value.count * expansion <= capacity else { return false }
    if isBinary {
      let body: UnsafeRawBufferPointer = result.status.isError ? result.message : result.value
      return add(Head(result), value: result.status == .notFound ? nil : body, at: index)
    }
    let start = text.count
    append(result)
    guard text.count - start - 1 <= capacity else {
      text.removeLast(text.count - start)
      expansion = #"\u0000"#.utf8.count
      return false
    }
    didAppend(index, from: start)
    return true
  }

  /// Adds a success, unless its value is long or needs escapes.
  @inline(always)
  mutating func add(_ head: Head, value: UnsafeRawBufferPointer?, at index: Int) -> Bool {
    let start: Int = text.count
    if isBinary {
      appendBinary(head, value, at: index)
    } else {
      guard append(head, value, orNothing: true) else { return false }
    }
    didAppend(index, from: start)
    return true
  }

  @inline(always)
  private mutating func didAppend(_ index: Int, from start: Int) {
    ranges[index] = start..<text.count
    isInOrder = isInOrder && index == added
    added += 1
    byteCount = text.count - prefixCount + (isBinary ? added * Self.columnBytes : -added)
  }

  /// Bytes of the whole response, once it has at least one result.
  package var responseCount: Int { text.count + (isBinary ? 0 : 1) }

  /// Allocates for results like those so far, since growing would copy all of them in one turn.
  package mutating func reserveCapacity(limit: Int) {
    let each: Int = added > 0 ? byteCount / added + 1 : Head.maximumCount / 2
    text.reserveCapacity(min(limit, each * ranges.count / 8 * 9))
  }

  /// Copies about `limit` more bytes of the response into a block of `responseCount` bytes. Returns true at its end.
  package mutating func copy(to block: UnsafeMutableRawBufferPointer, limit: Int) -> Bool {
    let end: Int = copied.bytes + limit
    while copied.results < ranges.count {
      guard copied.bytes <= end else { return false }
      let (range, target) = (ranges[copied.results], block.baseAddress! + copied.bytes)
      text.withUnsafeBytes { target.copyMemory(from: $0.baseAddress! + range.lowerBound, byteCount: range.count) }
      copied = (copied.results + 1, copied.bytes + range.count)
    }
    text.withUnsafeBytes { block.baseAddress!.copyMemory(from: $0.baseAddress!, byteCount: prefixCount) }
    if !isBinary { (block[block.count - 2], block[block.count - 1]) = (UInt8(ascii: "]"), UInt8(ascii: "\n")) }
    text = []
    return true
  }

  /// The response. Nothing can be added afterwards.
  package mutating func finish(_ configuration: borrowing CoreConfiguration) -> [UInt8] {
    #if DEBUG
      if configuration.mutation == .answersBackwards { (ranges, isInOrder) = (ranges.reversed(), false) }
    #endif
    if !isInOrder, text.count > prefixCount {
      let elements: [UInt8] = text
      text = [UInt8](elements[..<prefixCount])
      text.reserveCapacity(elements.count + 1)
      for range in ranges { text.append(contentsOf: elements[range]) }
    }
    if isBinary { return exchange(&text, with: []) }
    if added > 0 { text.removeLast() }
    appendJSON("]\n", to: &text)
    return exchange(&text, with: [])
  }

  private mutating func appendBinary(_ head: Head, _ body: UnsafeRawBufferPointer?, at index: Int) {
    let count: Int = ranges.count
    text.withUnsafeMutableBytes { bytes in
      let columns: UnsafeMutableRawPointer = bytes.baseAddress! + 4
      columns.storeBytes(of: head.status.rawValue.bigEndian, toByteOffset: 2 * index, as: UInt16.self)
      columns.storeBytes(of: head.staleness.rawValue, toByteOffset: 2 * count + index, as: UInt8.self)
      columns.storeBytes(of: head.code.rawValue, toByteOffset: 3 * count + index, as: UInt8.self)
      columns.storeBytes(of: UInt32(body?.count ?? 0).bigEndian, toByteOffset: 20 * count + 4 * index, as: UInt32.self)
      guard let revision: Revision = head.revision else { return }
      let high: UInt64 = UInt64(revision.partition.rawValue) << 32 | UInt64(revision.epoch.rawValue)
      columns.storeBytes(
        of: SIMD2(high.bigEndian, revision.offset.rawValue.bigEndian), toByteOffset: 4 * count + 16 * index,
        as: SIMD2<UInt64>.self)
    }
    guard let body, !body.isEmpty else { return }
    if added == 0 { text.reserveCapacity(prefixCount + min(body.count * count, 120 << 10)) }
    text.append(contentsOf: body)
  }

  private mutating func append(_ result: OperationResult) {
    let isError: Bool = result.status.isError
    let head: Head = Head(result)
    let value: UnsafeRawBufferPointer = isError ? result.message : result.value
    if append(head, isError || result.hasValue ? value : nil, orNothing: false) { return }
    if isError || value.bytes.isUTF8 {
      appendJSONString(value, to: &text)
    } else {
      text.append(UInt8(ascii: "\""))
      Base64.append(value, to: &text)
      appendJSON("\",\"base64\":true", to: &text)
    }
    text.append(UInt8(ascii: "}"))
    text.append(UInt8(ascii: ","))
  }

  /// Appends a result whose string, if any, is short and needs no escapes. Otherwise returns false, and appends what
  /// precedes the string, or nothing.
  @inline(always)
  private mutating func append(_ head: Head, _ string: UnsafeRawBufferPointer?, orNothing: Bool) -> Bool {
    withUnsafeTemporaryAllocation(of: UInt8.self, capacity: Head.maximumCount + Self.shortValue) { buffer in
      let start = buffer.baseAddress!
      var end = write(head, to: start)
      var isComplete: Bool = true
      if let string {
        end += head.status.isError ? Text.write(",\"detail\":", to: end) : Text.write(",\"value\":", to: end)
        isComplete = string.count <= Self.shortValue && copyVerbatimJSONString(string, to: end + 1)
        if isComplete {
          end += Text.write("\"", to: end) + string.count
          end += Text.write("\"},", to: end)
        }
      } else {
        end += Text.write("},", to: end)
      }
      guard isComplete || !orNothing else { return false }
      // The other results are probably as long as the first.
      if added == 0 { text.reserveCapacity(min((end - start + 8) * ranges.count, 64 << 10)) }
      text.append(contentsOf: UnsafeBufferPointer(start: start, count: end - start))
      return isComplete
    }
  }

  private static var shortValue: Int { 768 }

  /// Returns the end of the head.
  @inline(always)
  private mutating func write(_ head: Head, to start: UnsafeMutablePointer<UInt8>) -> UnsafeMutablePointer<UInt8> {
    var end = start + Text.write("{\"status\":", to: start)
    end += Text.writeDecimal(UInt64(head.status.code), to: end)
    if head.status.isHandlers { end += Text.write(",\"handler\":true", to: end) }
    // A missing key is an ordinary result, and the results of an atomic batch have little space.
    if head.status.isError, head.status != .notFound {
      end += Text.write(",\"code\":\"", to: end)
      end += Text.write(head.code.name(head.status), to: end)
      end += Text.write("\"", to: end)
    }
    if head.staleness != .none {
      end += Text.write(",\"stale\":\"", to: end)
      end += Text.write(head.staleness.word, to: end)
      end += Text.write("\"", to: end)
    }
    guard let revision = head.revision else { return end }
    end += Text.write(",\"etag\":\"", to: end)
    if epoch.number != revision.epoch {
      let count = Text.writeDecimal(UInt64(revision.epoch.rawValue), to: end)
      epoch = (revision.epoch, UnsafeRawPointer(end).loadUnaligned(as: SIMD16<UInt8>.self), count)
    }
    end += Text.writeShortDecimal(UInt32(revision.partition.rawValue), to: end)
    end += Text.write("-", to: end)
    UnsafeMutableRawPointer(end).storeBytes(of: epoch.digits, as: SIMD16<UInt8>.self)
    end += epoch.count
    end += Text.write("-", to: end)
    end += Text.writeRoomyDecimal(revision.offset.rawValue, to: end)
    return end + Text.write("\"", to: end)
  }
}

extension BatchResults.Head {
  fileprivate init(_ result: OperationResult) {
    let isError: Bool = result.status.isError
    self.init(
      status: result.status, staleness: result.staleness,
      revision: result.hasRevision && !isError ? result.revision : nil,
      code: isError ? ErrorCode(result.status, result.message) : .general)
  }
}
