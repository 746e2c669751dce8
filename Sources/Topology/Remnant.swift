import Wire

/// A partition that went on with fewer copies than a fence needs, since all others were gone for good (Slot.tla:
/// `ChooseRest`). What these copies had is there; what only the others had is lost, and nobody can say what that was.
package struct Remnant: Equatable, Sendable {
  /// Which partition.
  package let partition: PartitionID
  /// Writes of an earlier epoch may be missing.
  package let before: Epoch

  package init(partition: PartitionID, before: Epoch) {
    self.partition = partition
    self.before = before
  }

  /// Bytes that it takes between nodes: partition 2, epoch 4, little-endian.
  static let count = 6

  /// Appends how many there are, in 2 bytes, and each of them.
  package static func write(_ remnants: [Remnant], to text: inout [UInt8]) {
    func append(_ value: UInt32, _ bytes: Int) {
      for byte in 0..<bytes { text.append(UInt8(truncatingIfNeeded: value >> (8 * UInt32(byte)))) }
    }
    append(UInt32(remnants.count), 2)
    for remnant in remnants {
      append(UInt32(remnant.partition.rawValue), 2)
      append(remnant.before.rawValue, 4)
    }
  }

  /// Reads what `write` wrote; none from anything else, such as the nothing that older nodes send.
  package static func read(_ bytes: UnsafeRawBufferPointer) -> [Remnant] {
    guard bytes.count >= 2 else { return [] }
    let count = Int(UInt16(littleEndian: bytes.loadUnaligned(as: UInt16.self)))
    guard count <= partitionCount, bytes.count == 2 + count * Remnant.count else { return [] }
    return (0..<count).map { index in
      let start = 2 + index * Remnant.count
      return Remnant(
        partition: PartitionID(UInt16(littleEndian: bytes.loadUnaligned(fromByteOffset: start, as: UInt16.self))),
        before: Epoch(UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: start + 2, as: UInt32.self))))
    }
  }
}
