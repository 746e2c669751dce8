import Wire

/// An order of a map's records. Each record has a *position*, and positions are compared byte by byte.
package enum KeyOrder: UInt8, Sendable {
  /// By partition and tag, as in the tables.
  case hash
  case key
  /// By the numbers that are the values. Equal numbers are in the order of their keys in both directions.
  case ascendingNumber, descendingNumber

  /// Whether positions depend on values.
  package var isNumeric: Bool { self == .ascendingNumber || self == .descendingNumber }

  /// The bytes of a position before its key.
  package var prefixCount: Int { isNumeric ? 10 : self == .hash ? 6 : 0 }

  /// Nil if the order is numeric and the value is not.
  package func position(of record: RecordView) -> [UInt8]? {
    guard !isNumeric else { return ListingNumber(record.value).map { position($0, key: record.key) } }
    guard self == .hash else { return [UInt8](record.key) }
    let hash: UInt64 = record.hash
    return Self.position(partition: PartitionID(hash: hash).rawValue, tag: UInt32(TableLayout.tag(hash))) + record.key
  }

  /// The position of a key with a number, which only numeric orders use.
  package func position(_ number: ListingNumber, key: some Collection<UInt8>) -> [UInt8] {
    guard isNumeric else { return Array(key) }
    // Adding zero removes the sign of -0.
    let bits: UInt64 = (number.double + 0).bitPattern
    let double: UInt64 = bits >> 63 == 0 ? bits | 1 << 63 : ~bits
    let rest: UInt16 = UInt16(bitPattern: Int16(clamping: number.rest)) ^ 1 << 15
    var bytes: [UInt8] = []
    bytes.reserveCapacity(prefixCount + key.count)
    withUnsafeBytes(of: (self == .ascendingNumber ? double : ~double).bigEndian) { bytes += $0 }
    withUnsafeBytes(of: (self == .ascendingNumber ? rest : ~rest).bigEndian) { bytes += $0 }
    bytes += key
    return bytes
  }

  /// In hash order, the position just before all keys of a tag.
  package static func position(partition: UInt16, tag: UInt32) -> [UInt8] {
    withUnsafeBytes(of: (UInt64(partition) << 32 | UInt64(tag)).bigEndian) { Array($0[2...]) }
  }

  /// The partition and tag of a position in hash order.
  package static func cursor(at position: [UInt8]) -> (partition: UInt16, tag: UInt32) {
    let number: UInt64 = position.prefix(hash.prefixCount).reduce(0) { $0 << 8 | UInt64($1) }
    return (UInt16(number >> 32), UInt32(truncatingIfNeeded: number))
  }
}
