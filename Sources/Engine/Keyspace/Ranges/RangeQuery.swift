import Basics
import ServerWire
import Topology
import Wire

/// Asks a cluster, a node or a shard for the first records of a map in some order, or for their number.
package struct RangeQuery: Equatable {
  /// With the mark of its mode.
  package var map: [UInt8]
  package var prefix: [UInt8] = []
  package var order: KeyOrder = .hash
  /// Only for `KeyOrder.key`.
  package var isReversed: Bool = false
  /// Positions, both exclusive, in the direction of the listing.
  package var after: [UInt8]?
  package var before: [UInt8]?
  /// The most records, their bytes, and in hash order the slots to visit. The last record may exceed the latter two.
  package var limit: Int = 1
  package var bytes: Int = 1 << 20
  package var slots: Int = 1 << 24
  package var showsValues: Bool = false
  package var isCount: Bool = false
  /// Whether any order will do, so that the client would rather use hash order than wait for an index.
  package var allowsHashOrder: Bool = false
  package var readLevel: ReadLevel = .local
  package var partitions: PartitionSet = .all
  /// The `RangePage.next` of a scan that is under way.
  package var scanCursor: [UInt8]?

  /// The first byte of its encoding. That of `ListingTerms` is lower.
  package static var marker: UInt8 { 0xFF }

  package init(map: [UInt8]) { self.map = map }

  /// Whether only the owners of the partitions can answer it.
  package var needsOwners: Bool { readLevel != .local || map.first == KeyRef.cacheMark }

  /// Compares two positions.
  package func isBefore(_ a: [UInt8], _ b: [UInt8]) -> Bool {
    isReversed ? b.lexicographicallyPrecedes(a) : a.lexicographicallyPrecedes(b)
  }

  func includes(_ position: [UInt8]) -> Bool {
    after.map { isBefore($0, position) } != false && before.map { isBefore(position, $0) } != false
  }

  /// Frames.md specifies it.
  package var encoded: [UInt8] {
    var writer: BeaconWriter = BeaconWriter()
    for byte in [Self.marker, order.rawValue, readLevel.rawValue] { writer.u8(byte) }
    for flag in [isReversed, showsValues, isCount, allowsHashOrder] { writer.u8(flag ? 1 : 0) }
    for number in [limit, bytes, slots] { writer.u32(UInt32(clamping: number)) }
    writer.partitions(partitions)
    for field in [map, prefix, after, before, scanCursor] { writer.field(field) }
    return writer.bytes
  }

  package init(decoding encoded: UnsafeRawBufferPointer) throws(BeaconError) {
    var reader: BeaconReader = BeaconReader(encoded)
    guard try reader.u8() == Self.marker, let order = KeyOrder(rawValue: try reader.u8()),
      let readLevel = ReadLevel(rawValue: try reader.u8())
    else { throw .malformed }
    (self.order, self.readLevel) = (order, readLevel)
    (isReversed, showsValues, isCount, allowsHashOrder) = try (
      reader.flag(), reader.flag(), reader.flag(), reader.flag()
    )
    (limit, bytes, slots) = try (Int(reader.u32()), Int(reader.u32()), Int(reader.u32()))
    partitions = try reader.partitions()
    (map, prefix) = try (reader.field() ?? [], reader.field() ?? [])
    (after, before, scanCursor) = try (reader.field(), reader.field(), reader.field())
    guard min(limit, bytes, slots) > 0, !isReversed || order == .key else { throw .malformed }
  }
}

/// The result of a `RangeQuery`.
package struct RangePage: Equatable {
  /// What the records are.
  package enum Kind: UInt8 {
    /// The first ones in order. The query continues `after` the position `next`.
    case sorted
    /// Those that a slice of a scan has found, in no order. The query continues with `next` as its `scanCursor`.
    case scanned
    /// None, since no index is ready.
    case unindexed
  }

  /// See `Kind`.
  package var kind: Kind = .sorted
  /// The partitions that must be asked for elsewhere. If there are any, the page has nothing else.
  package var missing: PartitionSet = PartitionSet()
  /// The number of records, which are left out for `RangeQuery.isCount`.
  package var count: Int = 0
  package var records: [UInt8] = []
  /// Nil if nothing follows.
  package var next: [UInt8]?
  package var slots: Int = 0
  package var staleness: Staleness = .none
  /// The results that a shard sends afterwards: one for each partition whose copies have to confirm the read.
  package var confirmations: Int = 0

  package init() {}

  /// Frames.md specifies it.
  package var encoded: [UInt8] {
    var writer: BeaconWriter = BeaconWriter()
    writer.u8(kind.rawValue)
    writer.u8(staleness.rawValue)
    writer.u16(UInt16(confirmations))
    writer.u32(UInt32(clamping: slots))
    writer.u64(UInt64(count))
    writer.partitions(missing)
    writer.field(next)
    return writer.bytes + records
  }

  package init(decoding encoded: UnsafeRawBufferPointer) throws(BeaconError) {
    var reader: BeaconReader = BeaconReader(encoded)
    guard let kind = Kind(rawValue: try reader.u8()), let staleness = Staleness(rawValue: try reader.u8()) else {
      throw .malformed
    }
    (self.kind, self.staleness) = (kind, staleness)
    (confirmations, slots, count) = try (Int(reader.u16()), Int(reader.u32()), Int(min(reader.u64(), 1 << 48)))
    (missing, next, records) = try (reader.partitions(), reader.field(), reader.rest())
  }

  /// Calls `body` with the record at an offset, and advances that. Returns nil at the end.
  @inline(__always)
  package func readRecord<Value>(at offset: inout Int, _ body: (RecordView) -> Value) -> Value? {
    records.withUnsafeBytes { bytes in
      guard offset < bytes.count,
        let record = try? RecordView(checkingLayout: UnsafeRawBufferPointer(rebasing: bytes[offset...])),
        record.room <= bytes.count - offset
      else { return nil }
      offset += record.room
      return body(record)
    }
  }
}

extension BeaconWriter {
  fileprivate mutating func field(_ value: [UInt8]?) {
    u32(value.map { UInt32($0.count) } ?? .max)
    raw(value ?? [])
  }
}

extension BeaconReader {
  fileprivate mutating func field() throws(BeaconError) -> [UInt8]? {
    let count: UInt32 = try u32()
    return count == .max ? nil : Array(try take(Int(count)))
  }
}
