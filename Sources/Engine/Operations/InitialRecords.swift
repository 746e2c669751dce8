import Topology
import Wire

/// Finds the records that a new watcher starts with by their keys, instead of scanning logs that have other keys too.
struct InitialRecords {
  private let map: UnsafeRawBufferPointer
  private let prefix: UnsafeRawBufferPointer
  /// The partitions that the watcher has yet to read, and those of them that have keys of the map.
  private let wanted: PartitionSet
  private let occupied: PartitionSet
  /// What the ordered index has for the partitions in `indexed`. It is read once for a page.
  private var found: [Int: [RecordView]] = [:]
  private var indexed: PartitionSet = PartitionSet()
  /// The partitions that the index covers, but that are left to the next page.
  private(set) var deferred: PartitionSet = PartitionSet()

  /// Every page reads its partitions' keys and the whole range of the index again, so both are bounded.
  private static var maximumRecords: Int { 512 }
  private static var maximumRange: Int { 32 << 10 }

  init(map: UnsafeRawBufferPointer, prefix: UnsafeRawBufferPointer, in wanted: PartitionSet, _ shard: inout Shard) {
    (self.map, self.prefix, self.wanted) = (map, prefix, wanted)
    occupied = shard.store.partitionsWithKeys(of: map, among: wanted)
    guard !occupied.isEmpty, !prefix.isEmpty || shard.store.isOutnumbered(map, in: occupied),
      case .ready(let tree) = shard.store.orderedIndex(
        of: map, .key, covering: occupied, mayBuild: !shard.turn.budget.isSpent, now: shard.wall)
    else { return }
    let ranks: Range<Int> = tree.ranks(prefix: Array(prefix))
    guard ranks.count <= Self.maximumRange else { return }
    let count: Int = ranks.count <= Self.maximumRecords ? ranks.count : tree.count(ranks, in: occupied)
    let share: Int = occupied.count * Self.maximumRecords / max(1, count)
    guard share > 0 else { return }
    indexed = share >= occupied.count ? occupied : PartitionSet(occupied.elements.prefix(1 + share / 4))
    deferred = occupied.subtracting(indexed)
    tree.forEach(in: ranks) { key, partition in
      if indexed.contains(partition) {
        found[partition, default: []].append(shard.store.peek(KeyRef(map: map, key: key))!)
      }
      return true
    }
  }

  /// The records of a partition that are current or may be again, by offset. Some may have other keys. Nil if the log
  /// has to be scanned.
  func records(in id: PartitionID, _ store: inout Store) -> [RecordView]? {
    let partition: Int = Int(id.rawValue)
    guard wanted.contains(partition), store.uncommitted(id) <= Self.maximumRecords else { return nil }
    var records: [RecordView] = found[partition] ?? []
    if occupied.contains(partition), !indexed.contains(partition) {
      guard store.listingCost(of: map, in: id) <= Self.maximumRecords else { return nil }
      var list: RecordList = RecordList(capacity: 16)
      _ = store.list(
        map: map, prefix: prefix, from: ListCursor(partition: id, tag: 0), maximumKeys: .max, maximumSlots: .max,
        before: id.rawValue + 1, now: 0, into: &list)
      records = (0..<list.count).map { list[$0] }
    }
    store.visitVictims(of: id) { records.append($0) }
    if records.count > 1 { records.sort { $0.offset < $1.offset } }
    return records
  }

  /// What `records` costs for a partition, in bytes of a scan.
  func cost(of id: PartitionID, _ store: borrowing Store) -> Int {
    let isListed: Bool = occupied.contains(Int(id.rawValue)) && !indexed.contains(Int(id.rawValue))
    return 128 * (store.uncommitted(id) + (isListed ? store.listingCost(of: map, in: id) : 0))
  }
}
