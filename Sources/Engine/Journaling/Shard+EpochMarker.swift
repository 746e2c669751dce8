import Topology
import Wire

extension Shard {
  /// Appends a record without effect, unless the partition's log already ends in this owner's epoch.
  ///
  /// A recovery prefers the log with the latest epoch. So a majority of the disks makes inherited records safe only
  /// together with a record of the current epoch ★ (Disks.tla: `EpochRule`). A synced refusal has no record of its own.
  /// A core without any record writes none, because `restoreIfNew` would take it for data.
  ///
  /// - Returns: false if the record is needed but cannot be appended: during a handover, without a lease, or without
  ///   memory.
  mutating func appendEpochMarker(to id: PartitionID) -> Bool {
    guard isReplicated, logEnd(of: id).epoch < store.epoch(of: id), hasRecords else { return true }
    guard isSettledOwner(of: Int(id.rawValue)) else { return false }
    let key: KeyRef = .fence(turn.scratch.copy(Self.markerNames[Int(id.rawValue)]))
    return store.peek(key) == nil && (try? store.removeAbsent(key, time: wall)) != nil
  }

  /// For each partition, the lowest number whose key in the map of fences belongs to it.
  private static let markerNames: [[UInt8]] = {
    var names: [[UInt8]] = Array(repeating: [], count: partitionCount)
    var (number, missing): (Int, Int) = (0, partitionCount)
    while missing > 0 {
      let name: [UInt8] = Array(String(number).utf8)
      let partition: Int = name.withUnsafeBytes { Int(KeyRef.fence($0).partition.rawValue) }
      if names[partition].isEmpty { (names[partition], missing) = (name, missing - 1) }
      number += 1
    }
    return names
  }()
}
