/// What a listing shows, and in which order: the value of a `listValues`. Little-endian.
///
/// ```
///  0  u8   order: 0 that of the places in the tables, 1 of the keys, 2 of the numbers that are their values
///  1  u8   flags: 1 the last ones first; 2 with values; 4 begins behind a bound; 8 ends before a bound;
///          since 0.5.0: 16 `isWhole`; 32 `isCount`; 64 `allowsHashOrder`
///  2  u16  bytes of the key of the bound to begin behind
///  4  u16  the same of the one to end before
///  6  u16  0
///  8  f64  number of the bound to begin behind; 0 in the order of the keys
/// 16  i64  what an integer is more than that double
/// 24  f64  the same of the one to end before
/// 32  i64
/// 40       the two keys
/// ```
package struct ListingTerms: Sendable {
  /// By what keys are put in order.
  package enum Order: UInt8, Sendable { case place, key, number }

  /// A key, and the number that it has, by which a listing is bounded. The key needn't exist.
  package struct Bound: Sendable {
    /// Its number; 0 in the order of the keys.
    package let number: ListingNumber
    /// Its bytes, at most 65535.
    package let key: [UInt8]

    package init(number: ListingNumber = ListingNumber(0), key: [UInt8]) {
      self.number = number
      self.key = key
    }
  }

  /// By what the keys are put in order.
  package var order = Order.place
  /// From the last key or the largest number on.
  package var isDescending = false
  /// Whether records come with their values.
  package var showsValues = false
  /// The listing begins behind this one.
  package var behind: Bound?
  /// Nobody wants what comes from this one on.
  package var before: Bound?
  /// Whether the node merges all partitions, instead of listing the next run. The other two need that.
  package var isWhole: Bool = false
  /// Whether the result has the number of keys as a u64, instead of records.
  package var isCount: Bool = false
  /// Whether the node may use the order `place` if it has no index. The result then names a partition to continue with.
  package var allowsHashOrder: Bool = false

  /// Bytes before the keys.
  private static var headCount: Int { 40 }

  package init() {}

  /// Reads what `bytes` makes; nil if it isn't that.
  package init?(_ bytes: UnsafeRawBufferPointer) {
    guard bytes.count >= ListingTerms.headCount, let order = Order(rawValue: bytes[0]), bytes[1] < 128 else {
      return nil
    }
    func count(_ at: Int) -> Int { Int(bytes[at]) | Int(bytes[at + 1]) << 8 }
    func word(_ at: Int) -> UInt64 { UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: at, as: UInt64.self)) }
    func bound(_ numbers: Int, _ key: Range<Int>) -> Bound {
      Bound(
        number: ListingNumber(
          double: Double(bitPattern: word(numbers)), rest: Int64(bitPattern: word(numbers + 8))),
        key: [UInt8](bytes[key]))
    }
    let middle = ListingTerms.headCount + count(2)
    let end = middle + count(4)
    guard end == bytes.count, count(6) == 0 else { return nil }
    self.order = order
    isDescending = bytes[1] & 1 != 0
    showsValues = bytes[1] & 2 != 0
    (isWhole, isCount, allowsHashOrder) = (bytes[1] & 16 != 0, bytes[1] & 32 != 0, bytes[1] & 64 != 0)
    if bytes[1] & 4 != 0 { behind = bound(8, ListingTerms.headCount..<middle) }
    if bytes[1] & 8 != 0 { before = bound(24, middle..<end) }
  }

  /// As it is written.
  package var bytes: [UInt8] {
    var bytes: [UInt8] = [order.rawValue]
    func add(_ number: some FixedWidthInteger) { withUnsafeBytes(of: number.littleEndian) { bytes += $0 } }
    let flags: [Bool] = [isDescending, showsValues, behind != nil, before != nil, isWhole, isCount, allowsHashOrder]
    bytes.append(flags.reversed().reduce(0) { $0 << 1 | ($1 ? 1 : 0) })
    add(UInt16(behind?.key.count ?? 0))
    add(UInt16(before?.key.count ?? 0))
    add(UInt16(0))
    for bound in [behind, before] {
      add((bound?.number.double ?? 0).bitPattern)
      add(bound?.number.rest ?? 0)
    }
    return bytes + (behind?.key ?? []) + (before?.key ?? [])
  }

  /// Whether one key comes before another in this order. Equal numbers are in the order of their keys.
  package func isBefore(
    _ number: ListingNumber, _ key: UnsafeRawBufferPointer, _ otherNumber: ListingNumber,
    _ otherKey: UnsafeRawBufferPointer
  ) -> Bool {
    if order == .number {
      if number != otherNumber { return isDescending ? otherNumber < number : number < otherNumber }
      return key.lexicographicallyPrecedes(otherKey)
    }
    return isDescending ? otherKey.lexicographicallyPrecedes(key) : key.lexicographicallyPrecedes(otherKey)
  }

  /// Whether a key is behind the one bound and before the other.
  package func isWithin(_ number: ListingNumber, _ key: UnsafeRawBufferPointer) -> Bool {
    if let behind, !behind.key.withUnsafeBytes({ isBefore(behind.number, $0, number, key) }) { return false }
    if let before, !before.key.withUnsafeBytes({ isBefore(number, key, before.number, $0) }) { return false }
    return true
  }
}
