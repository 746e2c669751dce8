import Wire

// A number of a partition's data: equal where the same keys have the same values of the same revisions, whatever the
// order in which they lie in memory and whatever was cleaned away.
extension Store {
  /// Adds the checksums of the records that a part of the partition's table points to; each is of everything the record
  /// says. Starts at a tag and reads about `count` keys, which it subtracts. Returns the tag to continue from, nil at
  /// the table's end. What changes meanwhile may or may not be counted.
  package func addDigest(of id: PartitionID, from start: UInt64, count: inout Int, to sum: inout UInt64) -> UInt64? {
    visitRecords(of: id, from: start, count: &count) { record in
      // Only the owner stores cached values, so they would make equal copies differ.
      if record.mapCount > 0, KeyRef.isCache(record.map) { return }
      // Spread over all bits, so that sums of many differ in all of them.
      sum &+= (UInt64(record.checksum) | 1 << 32) &* 0x9E37_79B9_7F4A_7C15
    }
  }

  /// Bytes of the values and keys that a partition has now.
  package func liveBytes(of id: PartitionID) -> Int { partition(id).pointee.used - partition(id).pointee.dead }

  /// Keys that a partition has now.
  package func count(of id: PartitionID) -> Int { partition(id).pointee.count }
}
