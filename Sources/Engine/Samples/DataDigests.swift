import Basics
import Topology
import Wire

/// Checksums of a core's partitions, which show whether the copies on different nodes are equal.
///
/// They are computed on request (`/v1/cluster`), one slice of a table per turn, and cached until the partition changes,
/// so they add no cost to writes.
struct DataDigests {
  /// The checksum of a partition's data at one end of its log.
  private struct Digest {
    var end = LogEnd.empty
    var sum: UInt64 = 0
    var isKnown = false
  }

  /// By part; empty until the first request.
  private var all: [Digest] = []
  /// The part that is being scanned; nil while idle.
  private(set) var part: Int?
  /// The cursor and the partial sum of that scan, and the end of the log when it began.
  private var tag: UInt64 = 0
  private var sum: UInt64 = 0
  private var end = LogEnd.empty

  /// Table slots scanned per turn. That takes a few hundred microseconds if each is a cache miss.
  private static var slice: Int { 4096 }

  /// Returns the digests known so far, and starts a scan unless one is running.
  ///
  /// - Parameter slot: this node's slot. Only partitions whose synced set contains it are included.
  mutating func sample(_ shard: inout Shard, slot: MemberSlot?) -> DigestTable {
    if all.isEmpty { all = Array(repeating: Digest(), count: shard.partitions.count) }
    if part == nil { begin(0, shard) }
    var table = DigestTable()
    for part in all.indices {
      if let replicas = shard.replicas, slot.map({ replicas[part].entry.synced.contains($0) }) != true { continue }
      let end = Self.logEnd(part, shard)
      table.set(shard.partition(part), end: end, sum: all[part].isKnown && all[part].end == end ? all[part].sum : nil)
    }
    return table
  }

  /// Scans the next slice. Call it once per turn while `part` is not nil.
  mutating func advance(_ shard: inout Shard) {
    var left = Self.slice
    while let part, left > 0 {
      guard part < shard.partitions.count else {
        self.part = nil
        return
      }
      left -= 64
      let current = Self.logEnd(part, shard)
      let isKnown = all[part].isKnown && all[part].end == current
      if isKnown || current != end {
        // Skip a partition that changed during its scan: the copies that it is compared with are changing too.
        all[part].isKnown = isKnown
      } else if let next = shard.store.addDigest(of: shard.partition(part), from: tag, count: &left, to: &sum) {
        tag = next
        return
      } else {
        all[part] = Digest(end: end, sum: sum, isKnown: true)
      }
      begin(part + 1, shard)
    }
  }

  private mutating func begin(_ part: Int, _ shard: borrowing Shard) {
    (self.part, tag, sum) = (part, 0, 0)
    if part < shard.partitions.count { end = Self.logEnd(part, shard) }
  }

  /// The end of a partition's log. Copies with the same end have the same history, and so should have the same data.
  private static func logEnd(_ part: Int, _ shard: borrowing Shard) -> LogEnd {
    let id = shard.partition(part)
    if let replicas = shard.replicas { return replicas[part].replica.end }
    let last = shard.store.nextOffset(of: id).previous
    return last == .none ? .empty : LogEnd(epoch: shard.store.epoch(of: id), offset: last)
  }
}

/// The digests of a node's partitions. Each core fills in its own partitions, and the tables are added up.
package struct DigestTable {
  /// The words of each partition: the end of its log, 1 if the checksum is known, and the checksum.
  private enum Field: Int {
    case epoch, offset, isKnown, sum

    static var count: Int { 4 }
  }

  private var words = [UInt64](repeating: 0, count: partitionCount * Field.count)

  package init() {}

  private subscript(partition: Int, field: Field) -> UInt64 {
    get { words[partition * Field.count + field.rawValue] }
    set { words[partition * Field.count + field.rawValue] = newValue }
  }

  /// Records the end of a partition's log, and its checksum if that is known.
  mutating func set(_ partition: PartitionID, end: LogEnd, sum: UInt64?) {
    let partition = Int(partition.rawValue)
    self[partition, .epoch] = UInt64(end.epoch.rawValue)
    self[partition, .offset] = end.offset.rawValue
    self[partition, .isKnown] = sum == nil ? 0 : 1
    self[partition, .sum] = sum ?? 0
  }

  /// The encoding that `add` takes.
  var bytes: [UInt8] { words.withUnsafeBytes { Array($0) } }

  /// Adds the `bytes` of another core's table.
  package mutating func add(_ bytes: RawSpan) {
    precondition(bytes.byteCount == words.count * 8, "digests of another layout")
    for index in words.indices {
      words[index] &+= bytes.unsafeLoadUnaligned(fromByteOffset: index * 8, as: UInt64.self)
    }
  }

  /// Appends `checksum`, which covers all data and is null while any digest is unknown. With `showsAll`, also appends
  /// `data`: the checksum of each partition, keyed by its last revision.
  package func append(to json: inout JSONWriter, showsAll: Bool) {
    var sum: UInt64 = 0
    var isKnown = true
    for partition in 0..<partitionCount where self[partition, .offset] > 0 {
      isKnown = isKnown && self[partition, .isKnown] == 1
      sum &+= self[partition, .sum] &* (2 * UInt64(partition) + 1)
    }
    json.add("checksum", isKnown ? String(sum, radix: 16) : nil)
    guard showsAll else { return }
    json.add("data_partitions", (0..<partitionCount).count { self[$0, .offset] > 0 })
    appendChecksums("data", to: &json)
  }

  /// Appends an object with the known checksums, keyed by revision.
  package func appendChecksums(_ name: String, to json: inout JSONWriter) {
    json.object(name) {
      for partition in 0..<partitionCount where self[partition, .offset] > 0 && self[partition, .isKnown] == 1 {
        $0.add(
          "\(partition)-\(self[partition, .epoch])-\(self[partition, .offset])",
          String(self[partition, .sum], radix: 16))
      }
    }
  }
}
