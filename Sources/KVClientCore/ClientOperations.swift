package import Wire

/// The same operation on many keys of a map, each of which stands for itself. They are written one behind the other, as
/// in a REQUEST, and share their properties.
package struct ClientOperations: Sendable {
  /// Keys at most: with their tags and answers, they are what one caller has in memory.
  package static var maximumCount: Int { 1024 }

  /// All operations, each with its padding.
  package let bytes: [UInt8]
  /// Where each begins, and where the last one ends.
  private let starts: [Int]
  /// By operation, the partition of its key, if the map has no mode.
  let partitions: [PartitionID]
  /// The first one, whose properties all have.
  package let first: ClientOperation

  /// Whether operations have room for these keys and values.
  ///
  /// - Throws: a refusal, in the words of a node, of the first that is too long or empty.
  package static func check(keys: [String], values: [[UInt8]] = []) throws(ClientFailure) {
    for key in keys { try ClientOperation.check(keyCount: key.utf8.count) }
    for value in values { try ClientOperation.check(valueCount: value.count) }
  }

  /// Operations on keys that were checked, of which there is at least one.
  ///
  /// - Parameters:
  ///   - values: one for each key; none for an operation without.
  ///   - terms: their only possible idempotency key is a session key.
  /// - Throws: a refusal of a map's name that no operation has room for.
  package init(
    _ operation: FrameOperation, map: [UInt8], keys: [String], values: [[UInt8]] = [], terms: ClientTerms
  ) throws(ClientFailure) {
    precondition(!keys.isEmpty && keys.count <= Self.maximumCount && (values.isEmpty || values.count == keys.count))
    precondition(terms.revision == nil && terms.minimum == nil && terms.idempotencyKey.isEmpty)
    precondition(terms.once == nil || terms.once == .session)
    first = try ClientOperation(operation, map: map, key: keys[0], value: values.first ?? [], terms: terms)
    // What is in front of the key is the same in all but for lengths.
    let headCount = first.valueStart - keys[0].utf8.count
    var starts = [0]
    starts.reserveCapacity(keys.count + 1)
    for place in keys.indices {
      let count = headCount + keys[place].utf8.count + (values.isEmpty ? 0 : values[place].count)
      starts.append(starts[place] + FrameLayout.padded(count))
    }
    var partitions: [PartitionID] = []
    partitions.reserveCapacity(keys.count)
    bytes = [UInt8](unsafeUninitializedCapacity: starts.last!) { [first] buffer, filled in
      filled = starts.last!
      let base = UnsafeMutableRawPointer(buffer.baseAddress!)
      first.bytes.withUnsafeBytes { bytes in
        let head = Head(bytes: UnsafeRawBufferPointer(rebasing: bytes[..<headCount]), recordStart: first.recordStart)
        for place in keys.indices {
          let target = UnsafeMutableRawBufferPointer(
            start: base + starts[place], count: starts[place + 1] - starts[place])
          if values.isEmpty {
            head.write(keys[place], UnsafeRawBufferPointer(start: nil, count: 0), to: target)
          } else {
            values[place].withUnsafeBytes { head.write(keys[place], $0, to: target) }
          }
          partitions.append(PartitionID(hash: OperationView(target.baseAddress!).record.hash))
        }
      }
    }
    (self.starts, self.partitions) = (starts, partitions)
  }

  /// What an operation begins with, up to its key.
  private struct Head {
    let bytes: UnsafeRawBufferPointer
    let recordStart: Int

    /// Writes an operation, with zeros behind it.
    @inline(__always)
    func write(_ key: String, _ value: UnsafeRawBufferPointer, to target: UnsafeMutableRawBufferPointer) {
      let base = target.baseAddress!
      base.storeBytes(of: 0, toByteOffset: target.count - 8, as: UInt64.self)
      base.copyMemory(from: bytes.baseAddress!, byteCount: bytes.count)
      // Where there is no Objective-C, each string has its bytes in one place.
      let keyCount = key.utf8.withContiguousStorageIfAvailable {
        (base + bytes.count).copyMemory(from: $0.baseAddress!, byteCount: $0.count)
        return $0.count
      }!
      if let start = value.baseAddress {
        (base + bytes.count + keyCount).copyMemory(from: start, byteCount: value.count)
      }
      let count = bytes.count + keyCount + value.count
      base.storeBytes(of: UInt32(count).littleEndian, toByteOffset: 4, as: UInt32.self)
      base.storeBytes(of: UInt32(count - recordStart).littleEndian, toByteOffset: recordStart, as: UInt32.self)
      base.storeBytes(of: UInt16(keyCount).littleEndian, toByteOffset: recordStart + 24, as: UInt16.self)
    }
  }

  /// How many there are.
  package var count: Int { partitions.count }

  /// The bytes of one, or of several, with their padding.
  func range(_ place: Int) -> Range<Int> { starts[place]..<starts[place + 1] }
  func range(_ places: Range<Int>) -> Range<Int> { starts[places.lowerBound]..<starts[places.upperBound] }

  /// The first operation from `place` on for which so many bytes have no room; `most` if they have it for all before.
  func end(from place: Int, to most: Int, bytes: Int) -> Int {
    var end = place
    while end < most, starts[end + 1] - starts[place] <= bytes { end += 1 }
    return end
  }

  /// One of them, as an operation of its own.
  package subscript(place: Int) -> ClientOperation { ClientOperation(first, bytes: Array(bytes[range(place)])) }
}
