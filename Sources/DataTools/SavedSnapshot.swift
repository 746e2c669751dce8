import ServerWire
import Topology
import Wire

/// A verified snapshot, with its position in the history of its cluster.
struct SavedSnapshot {
  let file: SnapshotFile
  let rank: SnapshotRank
  let history: DataHistory

  var origin: SnapshotOrigin { file.info.origin }

  /// By partition, the newest record that a journal would also have.
  func ends() throws -> [LogEnd] {
    var finder = EndFinder()
    try read(.all, clockError: origin.clockError, into: &finder)
    return finder.ends
  }

  /// The settings of its maps, which precede all other blocks.
  func settings() throws -> [MapDefinition] {
    var (cursor, maps): (SnapshotFile.Cursor, [MapDefinition]) = (try file.blocks(), [])
    while case .map(let name, let json)? = try cursor.next() { maps.append(([UInt8](name), [UInt8](json))) }
    return maps
  }

  /// - Parameter clockError: that of the clock which the expiries are converted to.
  func read(_ partitions: PartitionSet, clockError: Int64, into sink: inout some DataSink) throws {
    var cursor: SnapshotFile.Cursor = try file.blocks()
    while let block = try cursor.next() {
      switch block {
      case .records(var records):
        while let record = records.next() {
          guard partitions.contains(Int(PartitionID(hash: record.hash).rawValue)) else { continue }
          try sink.add(record, expiryShift: origin.clockError &- clockError)
        }
      case .log(var chunk):
        chunk.base = 0
        if partitions.contains(Int(chunk.partition.rawValue)) { try sink.add(chunk) }
      case .map, .results: break
      }
    }
  }
}

private struct EndFinder: DataSink {
  var ends: [LogEnd] = Array(repeating: .empty, count: partitionCount)

  mutating func add(_ record: RecordView, expiryShift: Int64) {
    if record.map.first != RecordLayout.cacheMark { note(record, in: PartitionID(hash: record.hash)) }
  }

  mutating func add(_ chunk: LogPiece) { chunk.withLastMessage { note($0, in: chunk.partition) } }

  private mutating func note(_ record: RecordView, in id: PartitionID) {
    ends[Int(id.rawValue)] = max(ends[Int(id.rawValue)], LogEnd(epoch: record.epoch, offset: record.offset))
  }
}

extension SnapshotOrigin {
  /// See `Manifest.clockError`.
  var clockError: Int64 { Int64(bitPattern: machineTime &- time) }
}
