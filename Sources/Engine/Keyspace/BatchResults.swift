import Basics
import ServerWire
import Wire

/// Builds the JSON response to a batch in one buffer. Results may be added in any order.
package struct BatchResults {
  /// An opening bracket, and then the elements as they were added, each followed by a comma.
  private var text = [UInt8(ascii: "[")]
  /// By index, with the comma.
  private var ranges: [Range<Int>]
  /// Bytes that its owner has reserved for it.
  package var reservedBytes: Int = 0
  private var added = 0
  private var isInOrder = true
  /// The text of the last epoch, which most partitions share.
  private var epoch: (number: Epoch?, digits: SIMD16<UInt8>, count: Int) = (nil, .zero, 0)

  package init(count: Int) {
    ranges = [Range<Int>](repeating: 0..<0, count: count)
  }

  /// Whether every operation has its result.
  package var isComplete: Bool { added == ranges.count }
  /// Bytes of the elements, without separators.
  package var byteCount: Int { text.count - added - 1 }

  /// Adds an operation's result, unless its JSON is longer than `capacity`.
  @discardableResult
  package mutating func add(_ result: OperationResult, at index: Int, capacity: Int = .max) -> Bool {
    guard result.value.count <= capacity else { return false }
    let start = text.count
    append(result)
    guard text.count - start - 1 <= capacity else {
      text.removeLast(text.count - start)
      return false
    }
    ranges[index] = start..<text.count
    isInOrder = isInOrder && index == added
    added += 1
    return true
  }

  /// The response. Nothing can be added afterwards.
  package mutating func finish(_ configuration: borrowing CoreConfiguration) -> [UInt8] {
    #if DEBUG
      if configuration.mutation == .answersBackwards { (ranges, isInOrder) = (ranges.reversed(), false) }
    #endif
    if !isInOrder {
      let elements = exchange(&text, with: [UInt8(ascii: "[")])
      text.reserveCapacity(elements.count + 1)
      for range in ranges { text.append(contentsOf: elements[range]) }
    }
    if added > 0 { text.removeLast() }
    appendJSON("]\n", to: &text)
    return exchange(&text, with: [])
  }

  private mutating func append(_ result: OperationResult) {
    let hasString = result.status.isError || result.hasValue
    let value = result.status.isError ? result.message : result.value
    let isComplete = withUnsafeTemporaryAllocation(of: UInt8.self, capacity: 128 + Self.shortValue) { buffer in
      let start = buffer.baseAddress!
      var end = writeHead(of: result, to: start)
      if !hasString {
        end += Text.write("},", to: end)
      } else if result.status.isError {
        end += Text.write(",\"detail\":", to: end)
      } else {
        end += Text.write(",\"value\":", to: end)
      }
      let isShort = hasString && value.count <= Self.shortValue && copyVerbatimJSONString(value, to: end + 1)
      if isShort {
        end += Text.write("\"", to: end) + value.count
        end += Text.write("\"},", to: end)
      }
      // The other results are probably as long as the first.
      if added == 0 { text.reserveCapacity(min((end - start + 8) * ranges.count, 64 << 10)) }
      text.append(contentsOf: UnsafeBufferPointer(start: start, count: end - start))
      return isShort || !hasString
    }
    if isComplete { return }
    if result.status.isError || value.bytes.isUTF8 {
      appendJSONString(value, to: &text)
    } else {
      text.append(UInt8(ascii: "\""))
      Base64.append(value, to: &text)
      appendJSON("\",\"base64\":true", to: &text)
    }
    text.append(UInt8(ascii: "}"))
    text.append(UInt8(ascii: ","))
  }

  private static var shortValue: Int { 768 }

  /// Writes the members of bounded length, and returns their end.
  @inline(__always)
  private mutating func writeHead(
    of result: OperationResult, to start: UnsafeMutablePointer<UInt8>
  ) -> UnsafeMutablePointer<UInt8> {
    var end = start + Text.write("{\"status\":", to: start)
    end += Text.writeDecimal(UInt64(result.status.rawValue), to: end)
    if result.staleness != .none {
      end += Text.write(",\"stale\":\"", to: end)
      end += Text.write(result.staleness.word, to: end)
      end += Text.write("\"", to: end)
    }
    guard result.hasRevision, !result.status.isError else { return end }
    end += Text.write(",\"etag\":\"", to: end)
    if epoch.number != result.revision.epoch {
      let count = Text.writeDecimal(UInt64(result.revision.epoch.rawValue), to: end)
      epoch = (result.revision.epoch, UnsafeRawPointer(end).loadUnaligned(as: SIMD16<UInt8>.self), count)
    }
    end += Text.writeShortDecimal(UInt32(result.revision.partition.rawValue), to: end)
    end += Text.write("-", to: end)
    UnsafeMutableRawPointer(end).storeBytes(of: epoch.digits, as: SIMD16<UInt8>.self)
    end += epoch.count
    end += Text.write("-", to: end)
    end += Text.writeRoomyDecimal(result.revision.offset.rawValue, to: end)
    return end + Text.write("\"", to: end)
  }
}
