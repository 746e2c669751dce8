import ServerWire
import Wire

/// The records of one partition of a snapshot, in bounded memory. An atomic map of any size is in one partition.
struct PartitionRecords {
  private struct Block {
    let snapshotOffset: Int
    let range: Range<Int>
    /// Whether its records supersede earlier ones of the same keys.
    let isAmendment: Bool
  }

  /// A 128-bit hash of a record's map and key.
  private struct Identity: Hashable {
    let high: UInt64
    let low: UInt64

    init(_ record: RecordView) {
      func hash(seed: UInt64) -> UInt64 {
        let map = xxh3(record.map.baseAddress, count: record.map.count, seed: seed)
        return xxh3(record.key.baseAddress, count: record.key.count, seed: map)
      }
      (high, low) = (hash(seed: 1), hash(seed: 2))
    }
  }

  private let spool = Spool()
  private var blocks: [Block] = []
  private var amendments = 0

  /// The amended keys that are tracked at a time, in about 25 MB.
  private static var amendmentsPerPass: Int { 700_000 }

  /// Adds the selected records of the block at `offset` in the snapshot. Returns false if it is damaged.
  mutating func add(
    _ payload: UnsafeRawBufferPointer, at offset: Int, isAmendment: Bool, where isSelected: (RecordView) -> Bool
  ) -> Bool {
    let start = spool.startBlock()
    var cursor = RecordCursor(payload)
    while let record = cursor.next() {
      guard isSelected(record) else { continue }
      spool.append(UnsafeRawBufferPointer(start: record.base, count: record.room))
      if isAmendment { amendments += 1 }
    }
    if spool.count > start {
      blocks.append(Block(snapshotOffset: offset, range: start..<spool.count, isAmendment: isAmendment))
    }
    return cursor.isAtEnd
  }

  /// Discards the blocks from this offset in the snapshot on.
  mutating func discard(from offset: Int) {
    while let last = blocks.last, last.snapshotOffset >= offset { blocks.removeLast() }
    spool.truncate(to: blocks.last?.range.upperBound ?? 0)
    if blocks.isEmpty { amendments = 0 }
  }

  /// Visits the last record of each key.
  func forEachLatest(_ visit: (RecordView) throws -> Void) throws {
    guard amendments > 0 else { return try scan { record, _, _ in try visit(record) } }
    let passes = UInt64(amendments / Self.amendmentsPerPass + 1)
    for pass in 0..<passes {
      var latest: [Identity: Int] = [:]
      try scan { record, index, isAmendment in
        let key = Identity(record)
        if key.low % passes == pass, isAmendment || latest[key] != nil { latest[key] = index }
      }
      try scan { record, index, _ in
        let key = Identity(record)
        if key.low % passes == pass, latest[key, default: index] == index { try visit(record) }
      }
    }
  }

  private func scan(_ visit: (RecordView, _ index: Int, _ isAmendment: Bool) throws -> Void) throws {
    var index = 0
    for block in blocks {
      try spool.withBlock(block.range) { bytes in
        var cursor = RecordCursor(bytes)
        while let record = cursor.next() {
          try visit(record, index, block.isAmendment)
          index += 1
        }
      }
    }
  }
}
