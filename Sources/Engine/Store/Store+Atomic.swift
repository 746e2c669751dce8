import Wire

// Records that a log has all together or not at all: those of an atomic batch. Each but the last has the flag
// `RecordLayout.isContinued`.
extension Store {
  /// What is known while such records are written.
  struct Run {
    /// The offset of the first.
    let first: UInt64
    /// What was committed before; `.max` where nothing is ever taken back.
    let committed: UInt64
  }

  /// What such records take.
  struct RunRoom {
    private(set) var records = 0
    private(set) var bytes = 0
    /// Whether any of them expires.
    private(set) var expires = false
    /// The change in live bytes, and whether any record is more than a replacement or an adjustment.
    var growth = 0
    var addsData = false

    var claim: Claim { growth <= 0 ? .replacement : addsData ? .write : .adjustment }

    mutating func add(_ room: Int, expires: Bool) {
      records += 1
      bytes += room
      self.expires = self.expires || expires
    }
  }

  /// What a partition lacks for such records to be written one behind the other.
  private func lack(_ room: RunRoom, _ p: UnsafeMutablePointer<Partition>) -> (log: Bool, table: Bool, heap: Bool) {
    // The chunks of a split table grow as the keys come; if one can't, the run is taken back.
    let table = p.pointee.table
    return (
      room.bytes > 0 && remaining(p) < room.bytes, !table.isSplit && table.count + room.records > table[0].maximumCount,
      p.pointee.heap.capacity - p.pointee.heap.count < entries(room, p)
    )
  }

  /// Places that are kept free in the heap: what the records replace may be put back, with its expiry.
  private func entries(_ room: RunRoom, _ p: UnsafeMutablePointer<Partition>) -> Int {
    room.expires || p.pointee.expiring > 0 ? 2 * room.records + 1 : 0
  }

  /// Whether there is room for such records.
  func hasRoom(_ room: RunRoom, in id: PartitionID) -> Bool {
    if isOverdrawn && room.claim == .write { return false }
    let lack = lack(room, partition(id))
    return !(lack.log || lack.table || lack.heap)
  }

  /// Makes room for such records.
  mutating func reserve(_ room: RunRoom, in id: PartitionID, for claim: Claim, time: UInt64) throws(StoreError) {
    let p = partition(id)
    try repayOverdraft(before: claim, time: time)
    // Making room may clean this very partition and so use up what it had: look again, but not for ever.
    for _ in 0..<8 {
      let (needsLog, needsTable, needsHeap) = lack(room, p)
      guard needsLog || needsTable || needsHeap else { return }
      var needed = needsLog ? PageAllocator.pages(room.bytes) : 0
      if needsTable { needed += tablePages(count: p.pointee.count + room.records) }
      if needsHeap { needed += grownHeapPages(p) }
      if !fits(needed, for: claim) {
        if makeRoom(needed, for: claim, time: time) { continue }
        break
      }
      if needsTable && !rebuild(p, 0..<1, .resize(adding: room.records)) { break }
      while p.pointee.heap.capacity - p.pointee.heap.count < entries(room, p) {
        guard growHeap(p) else { throw .full }
      }
      if needsLog && !openSegment(p, room: room.bytes, for: claim) { break }
    }
    throw .full
  }

  /// From now on everything that is written to the partition can be taken back, until `end` or `takeBack`.
  mutating func begin(_ id: PartitionID) -> Run {
    let p = partition(id)
    let run = Run(first: p.pointee.nextOffset, committed: p.pointee.committed)
    p.pointee.committed = min(p.pointee.committed, p.pointee.nextOffset - 1)
    isInRun = true
    return run
  }

  /// All records of the run are there.
  mutating func end(_ run: Run, of id: PartitionID) {
    let p = partition(id)
    isInRun = false
    commit(id, upTo: Offset(run.committed == .max ? p.pointee.nextOffset - 1 : run.committed))
    if run.committed == .max { p.pointee.committed = .max }
  }

  /// Takes back what was written since the run began. False if the partition must be reset: see `truncate`.
  mutating func takeBack(_ run: Run, of id: PartitionID) -> Bool {
    let isDone = truncate(id, behind: Offset(run.first - 1)) { _ in }
    isInRun = false
    partition(id).pointee.committed = run.committed
    return isDone
  }
}
