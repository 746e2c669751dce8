import Basics
import ServerWire
import Topology
import Wire

/// A slice of the consumer groups in the partitions that a shard owns, for `/metrics`.
package struct GroupScan {
  /// Where a slice starts.
  package struct Cursor: BitwiseCopyable {
    fileprivate var partition: UInt16 = 0
    fileprivate var tag: UInt32 = 0
    /// The groups that earlier slices have reported.
    fileprivate var count: Int = 0

    /// The start of a scan.
    package init() {}
  }

  /// By the names of log and group, which a zero separates.
  package private(set) var groups: [(name: [UInt8], report: GroupReport)] = []
  /// Nil if no group follows, or `Limits.reportedGroups` is reached.
  package private(set) var next: Cursor?

  /// The cost of passing a slot of a table, in the units of `TurnBudget`.
  private static var slotCost: Int { 96 }

  /// Reports groups until the turn's budget is spent. It always makes progress.
  init(from start: Cursor, _ shard: inout Shard) {
    guard !shard.partitions.isEmpty, shard.store.mayHaveKeys(of: GroupKeys.stateMap) else { return }
    let candidates: PartitionSet = PartitionSet(range: shard.partitions)
      .subtracting(PartitionSet(range: 0..<Int(start.partition)))
    var remaining: PartitionSet = shard.store.partitionsWithKeys(of: GroupKeys.stateMap, among: candidates)
    var hasProgressed: Bool = false
    while let partition: UInt16 = remaining.popFirst().map(UInt16.init) {
      guard shard.isSettledOwner(of: Int(partition)) else { continue }
      var tag: UInt32? = partition == start.partition ? start.tag : 0
      while let from: UInt32 = tag {
        guard start.count + groups.count < Limits.reportedGroups else { return }
        if exchange(&hasProgressed, with: true), shard.turn.budget.isSpent {
          next = Cursor()
          (next!.partition, next!.tag, next!.count) = (partition, from, start.count + groups.count)
          return
        }
        tag = reportGroup(at: ListCursor(partition: PartitionID(partition), tag: from), &shard)
      }
    }
  }

  /// Returns the tag at which the partition continues; nil at its end.
  private mutating func reportGroup(at cursor: ListCursor, _ shard: inout Shard) -> UInt32? {
    var records: RecordList = RecordList(capacity: 1)
    let rest: ListCursor? = shard.store.list(
      map: GroupKeys.stateMap, prefix: UnsafeRawBufferPointer(start: nil, count: 0), from: cursor, maximumKeys: 1,
      maximumSlots: 512, before: cursor.partition.rawValue + 1, now: 0, into: &records)
    shard.turn.budget.charge((records.slots + records.sortedSlots) * Self.slotCost)
    for index in 0..<records.count {
      let names: [Swift.Slice<UnsafeRawBufferPointer>] = records[index].key.split(separator: 0)
      let keys: GroupKeys = GroupKeys(log: .log(UnsafeRawBufferPointer(rebasing: names[0])), group: Array(names[1]))
      guard let group: ConsumerGroup = ConsumerGroup(keys, shard.store) else { continue }
      groups.append((Array(records[index].key), GroupReport(group, &shard)))
    }
    return rest?.tag
  }

  /// The encoding for another core of this process.
  var bytes: [UInt8] {
    var writer: BeaconWriter = BeaconWriter()
    writer.block(next.map { cursor in withUnsafeBytes(of: cursor) { Array($0) } } ?? [])
    for (name, report) in groups {
      writer.block(name)
      writer.block(withUnsafeBytes(of: report) { Array($0) })
    }
    return writer.bytes
  }

  /// Reads the `bytes` of another core.
  package init(decoding bytes: UnsafeRawBufferPointer) {
    var reader: BeaconReader = BeaconReader(bytes)
    if let cursor: [UInt8] = try? reader.block(), !cursor.isEmpty {
      next = cursor.withUnsafeBytes { $0.loadUnaligned(as: Cursor.self) }
    }
    while let name: [UInt8] = try? reader.block(), let report: [UInt8] = try? reader.block() {
      groups.append((name, report.withUnsafeBytes { $0.loadUnaligned(as: GroupReport.self) }))
    }
  }
}
