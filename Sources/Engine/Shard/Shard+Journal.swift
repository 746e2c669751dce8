import Topology
import Wire

/// What other parts of a shard need to know about its journal.
struct JournalState {
  /// By part, the first removal that the journal still needs; empty until it needs any.
  fileprivate var floors: [Offset?] = []
  /// Partitions of which only a part is loaded so far.
  var loading = PartitionSet()
  /// By part, the epochs of loaded logs, for as long as the shard is not replicated.
  var histories: [Int: EpochHistory] = [:]
  /// This node's slot, and those of earlier processes that used its journal.
  var slot: MemberSlot?
  var predecessors: [MemberSlot] = []
  /// Nil unless the cluster uses disk sets.
  var disks: DiskLayout?
  /// See `ClusterView.isUnexpectedlyAlone`.
  var isUnexpectedlyAlone: Bool = false

  func floor(of part: Int) -> Offset? { floors.isEmpty ? nil : floors[part] }
}

extension Shard {
  /// The epochs of a partition's log. Unless it was loaded, that of a lone node has just one.
  func history(of id: PartitionID) -> EpochHistory {
    if let replicas { return replicas[part(id)].replica.history }
    var history = journalState.histories[part(id)] ?? EpochHistory()
    if history.entries.isEmpty { history.begin(store.epoch(of: id), at: Offset.none.next) }
    return history
  }

  /// The same as `history(of:).end(at:)`, without an allocation.
  func logEnd(of id: PartitionID, at offset: Offset) -> LogEnd {
    if let replicas { return replicas[part(id)].replica.history.end(at: offset) }
    guard offset > .none else { return .empty }
    return journalState.histories[part(id)]?.end(at: offset) ?? LogEnd(epoch: store.epoch(of: id), offset: offset)
  }

  /// The end of a partition's log.
  func logEnd(of id: PartitionID) -> LogEnd { logEnd(of: id, at: store.nextOffset(of: id).previous) }

  mutating func setJournalFloor(_ floor: Offset?, of part: Int) {
    if journalState.floors.isEmpty { journalState.floors = Array(repeating: nil, count: partitions.count) }
    journalState.floors[part] = floor
    updateTombstoneFloor(of: partition(part))
  }

  func isHolder(of id: PartitionID) -> Bool {
    journalState.slot.map { cluster.routes.entries[Int(id.rawValue)].isHeld(by: $0) } ?? false
  }

  /// Whether a partition accepts writes, and no recovery could count on this node's journal for them.
  func continuesWithoutJournal(_ id: PartitionID) -> Bool {
    let entry = cluster.routes.entries[Int(id.rawValue)]
    guard entry.isActive, !isHolder(of: id), !journalState.predecessors.contains(where: entry.isHeld) else {
      return false
    }
    guard let set: DiskSet = journalState.disks?[Int(id.rawValue)] else { return true }
    return set.isDurable && journalState.slot.map(set.names) != true
      && !journalState.predecessors.contains(where: set.names)
  }

  /// Whether this node may replace its copy of a partition with the saved one.
  func awaitsJournal(_ id: PartitionID) -> Bool {
    guard cluster.view?.topology?.recovery.partitions.contains(Int(id.rawValue)) == true else { return false }
    // An owner of a later epoch may be streaming to it already.
    let promised = replicas?[part(id)].replica.promised ?? Epoch(0)
    return !isHolder(of: id) && promised <= cluster.routes.entries[Int(id.rawValue)].epoch
  }
}
