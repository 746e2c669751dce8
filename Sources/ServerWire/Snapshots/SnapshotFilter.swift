import Wire

/// Selects the part of a snapshot that is restored. An item must meet all conditions; the default selects everything.
package struct SnapshotFilter: Equatable, Sendable {
  private let map: [UInt8]?
  private let prefix: [UInt8]
  private let partitions: Set<Int>?

  /// - Parameters:
  ///   - map: selects the keys and settings of this map, and no logs or idempotency results.
  ///   - prefix: selects the keys that start with it, and nothing else.
  ///   - partitions: selects their keys, logs and idempotency results. Map settings belong to every partition.
  package init(map: String? = nil, prefix: String = "", partitions: Set<Int>? = nil) {
    (self.map, self.prefix, self.partitions) = (map.map { Array($0.utf8) }, Array(prefix.utf8), partitions)
  }

  func selects(_ record: RecordView) -> Bool {
    (map?.elementsEqual(record.mapName.utf8) ?? true) && record.key.starts(with: prefix)
      && (partitions?.contains(Int(PartitionID(hash: record.hash).rawValue)) ?? true)
  }

  /// Whether anything in a block may be selected.
  func selects(_ block: SnapshotBlock) -> Bool {
    switch block {
    case .records: true
    case .map(let name, _): prefix.isEmpty && (map?.elementsEqual(name) ?? true)
    case .log(let chunk): selectsAll(of: chunk.partition)
    case .results(let partition, _): selectsAll(of: partition)
    }
  }

  private func selectsAll(of partition: PartitionID) -> Bool {
    map == nil && prefix.isEmpty && (partitions?.contains(Int(partition.rawValue)) ?? true)
  }
}
