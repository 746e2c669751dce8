import Basics
import Wire

/// Why a write was refused; nothing changed.
package enum StoreError: Error, Equatable, Sendable {
  /// The memory limit is reached and nothing could be freed: HTTP 507.
  case full
  /// Another node that has a copy of the partition is full.
  case replicaFull
  /// The key's map has reached its quota.
  case overQuota
  /// Too many keys whose hashes agree; only keys made for it come to this.
  case collision
  /// The key, the map's name or the value has more bytes than a record can say.
  case tooLarge
}

/// What happens at the memory limit.
package enum Eviction: Sendable {
  /// Writes are refused with `StoreError.full`; everything stays readable.
  case none
  /// The records that are least likely to be used again make room; see `Store+Eviction`.
  case lru
}

/// What one core's store is given.
package struct StoreSettings: Sendable {
  /// Bytes of pages it may use.
  package var memory: Int
  package var eviction = Eviction.none
  /// Bytes of the largest value: where the room of a value of unknown length ends.
  package var maximumValue = 64 << 20
  /// This core's bytes of the process-wide reservation for large values; nil to take them from its other range.
  package var extents: Range<Int>?
  package var geometry = StoreGeometry.standard
  /// Lets the store use more or less than `memory`, by what the other cores use.
  package var quota: MemoryQuota?

  package init(
    memory: Int, eviction: Eviction = .none, maximumValue: Int = 64 << 20, extents: Range<Int>? = nil,
    geometry: StoreGeometry = .standard, quota: MemoryQuota? = nil
  ) {
    self.quota = quota
    self.geometry = geometry
    self.extents = extents
    self.memory = memory
    self.eviction = eviction
    self.maximumValue = maximumValue
  }
}

/// The records of one core: a contiguous block of partitions, each a segmented log and a table that points into it.
///
/// The log is append-only: a put or a tombstone goes to the end, and what it supersedes is counted dead in its segment.
/// A segment whose last record dies is freed at once; otherwise cleaning copies the survivors of neighbouring segments
/// into fresh ones at the same place, so that the log stays in order of offsets and a record keeps its bytes (Rosenblum
/// and Ousterhout 1992; Rumble et al. 2014). Tables, segments, indexes and heaps are pages of this core's range; only
/// the small directories of large ones come from the system's allocator.
///
/// Not thread-safe; it belongs to one core. `RecordView`s are good until the next mutating call or, if the record's
/// segment is pinned, until it is unpinned.
package struct Store: ~Copyable {
  private let anchor = Anchor()
  /// The process-wide base that positions count from.
  let base: UnsafeMutableRawPointer
  let partitions: UnsafeMutablePointer<Partition>
  /// What each partition has of named maps.
  let indexes: UnsafeMutablePointer<MapIndex>
  /// Pages that these indexes have.
  var indexPages = 0
  /// By partition.
  let scanCursors: UnsafeMutablePointer<ScanCursors>
  let segments: UnsafeMutablePointer<Segment>
  /// The segment of each page of the process. Entries of pages that no segment has were never written: whoever comes
  /// from an arbitrary address checks the descriptor (Briggs and Torczon 1993, sparse sets).
  let segmentOfPage: UnsafeMutablePointer<Segment.ID>
  let firstPartition: Int
  let partitionTotal: Int
  /// Whether any map may evict, so that reads are tracked; and whether the node's own setting says so.
  var evicts: Bool
  let isEvictionEnabled: Bool
  /// Whether the store evicts when it is full; see `updateIsEvicting`.
  package internal(set) var isEvicting: Bool
  var policies = MapPolicies()
  var hasQuotas = false { didSet { updateChecks() } }
  /// No partition removes anything by itself, neither what expired nor what may be evicted; see `Partition.isPassive`.
  package var isPassive = false
  var leases: LeaseGrace = LeaseGrace()
  let processPages: Int
  let segmentLimit: Int
  let maximumValue: Int
  /// Bytes of the largest segment that more than one record shares, and of the largest record that goes there.
  let maximumSegment: Int
  let largestShared: Int
  /// Pages this store may use, and of these the ones that only removals and cleaning may take. The reserve has a page
  /// for a tombstone in every partition and what a sweep has out at once; an eighth of a tiny store.
  var limitPages: Int
  let reservePages: Int
  /// Pages beyond the limit for writes that add no data; see `Store+Admission`.
  let overdraftPages: Int
  /// Whether such a write has taken pages that new data could not have.
  var isOverdrawn = false { didSet { updateChecks() } }
  /// Whether every put takes the slow path, through `admit`.
  private(set) var checksWrites = false
  /// Pages of an equal share of the node's memory, and what moves the limit away from that.
  let sharePages: Int
  var quota: MemoryQuota?
  /// During a restore, pages beyond which the store only grows if cleaning fails; see `setRestoring`.
  var restoreLimit = Int.max
  /// Pages that writes leave to the other cores; see `MemoryQuota.margin`.
  var marginPages = 0
  /// Pages that, of a store that is replicated, only copies of other nodes' writes may take beside the reserve: what
  /// may be on its way here when the others hear that there is no more.
  let copyPages: Int
  /// Bytes that may wait in every partition of a follower for the next record to say that a majority has the last one:
  /// a 32nd of the memory in all.
  let toldVictims: Int
  /// Free pages that eviction maintains ahead of the writes where nothing is replicated.
  let headroomPages: Int
  /// The most live bytes that a replicated cache keeps. It evicts beyond `evictionBound`, which is lower while copies
  /// elsewhere have less memory.
  let mostAlive: Int
  var evictionBound: Int
  /// When this store last had enough memory, in milliseconds.
  var wasAmple: UInt64 = 0
  /// When a copy was short of memory last, in milliseconds.
  var copyWasShort: UInt64 = 0
  /// When `evictionBound` last rose with time, in milliseconds.
  var boundWasRaised: UInt64 = 0
  /// The cluster doesn't evict, whatever this node's own setting is: not all of its nodes are to.
  package var isEvictionVetoed = false {
    didSet {
      if isEvictionVetoed != oldValue { policies.areLimitsStale = true }
      updateIsEvicting()
    }
  }
  /// Whether writes leave a 32nd of the memory free. A restore fills the store in another order, and so may need a
  /// little more for the same data.
  var keepsRestoreMargin = false
  let geometry: StoreGeometry
  var tableBuilder: TableBuilder
  /// Keys that rebuilds of tables have copied since the start.
  var rebuiltKeys = 0
  /// What growing logs, tables and indexes has cost, in the units of `TurnBudget`, until a turn is charged for it.
  var growthWork: Int = 0
  /// Partitions whose table or index waits for compaction, by index; each is listed once.
  var compactions: [Int] = []
  /// How far `forgetCached` has come in the partitions that it hasn't finished.
  var cacheCursors: [PartitionID: (epoch: Epoch, tag: UInt64)] = [:]
  /// A tournament of the partitions' earliest expiries: leaves from `dueLeaves` on, the minimum at 1.
  let due: UnsafeMutablePointer<UInt64>
  let dueLeaves: Int

  var pages: PageZones
  var segmentCount: Segment.ID = 1
  var freeSegments: Segment.ID = 0
  /// Partitions that wait to be cleaned, first to last, as index + 1.
  var queueHead: UInt32 = 0
  var queueTail: UInt32 = 0
  /// Where the search for a partition to clean at the memory limit goes on, the one that is being cleaned, or -1, and
  /// whether that has gained anything.
  var reclaimHand = 0
  var reclaimed = -1
  var hasReclaimed = false
  /// Pages that were asked for at once lately, at most.
  var requestedPages = 0
  var hand: EvictionHand
  var balance = EvictionBalance()
  var idle = IdleCompaction()
  var trim = ResidentTrim()
  /// A log is swept when this many times its dead bytes are more than it has: 2 while less than half of the memory
  /// limit is used, else 3.
  var cleaningFactor = 3
  /// Dead bytes of a partition that are no reason to sweep its log.
  var toleratedDead = Store.leastSegment
  /// The same while less than half of the memory limit is used: a 16th of it in all partitions.
  let mostToleratedDead: Int
  /// `deadBytes` from which on it is worth to search again for something to clean.
  var barrenUntil = 0
  /// When searches for something to clean and to evict came back empty, and for how long they aren't repeated, in
  /// milliseconds.
  var vainSince: UInt64 = 0
  var barrenSince: UInt64 = 0
  static var barrenFor: UInt64 { 10 }
  /// Bytes of the smallest segment that more than one record shares.
  static var leastSegment: Int { 2 << 10 }
  /// Extents that other cores lent and that go back to them, in bytes from the base.
  var foreignFrees: [Range<Int>] = []
  /// Pages of staged values that no log has: being received, or adopted by another core.
  var stagedPages = 0
  /// Of these, pages that another core adopted: they count there. And pages of other cores that count here.
  var lentPages = 0
  var borrowedPages = 0
  /// Memory outside the store that counts against its limit; see `charge`.
  var chargedPages = 0
  /// Free pages that are kept for a large value; see `gather`.
  var gatheredPages: Int = 0
  var removed: RemovedSegments = RemovedSegments()

  /// Keys, expired ones that were not noticed yet included.
  package private(set) var count = 0
  /// Whether records of any partition may be taken back.
  var isReplicated = false { didSet { notesChanges = isReplicated || isWatched || isInRun } }
  /// Whether anybody wants to know which partitions change.
  var isWatched = false { didSet { notesChanges = isReplicated || isWatched || isInRun } }
  /// Whether records are being written that are taken back if one of them fails: see `Store+Atomic`.
  var isInRun = false { didSet { notesChanges = isReplicated || isWatched || isInRun } }
  private(set) var notesChanges = false
  /// Pages that a refused value needs and that only other owners can evict, and until when a retry is expected.
  var demand: (pages: Int, until: UInt64) = (0, 0)
  /// Memory is so short that whoever has its writes copied here had better refuse them; see `updateShortage`.
  package internal(set) var isShort = false
  /// Even writes that add no data should be refused.
  var isExhausted = false
  var trims: TrimSchedule = TrimSchedule()
  /// Bytes of the logs' descriptors.
  var logBytes: Int = 0
  /// The part of `liveBytes` that messages take, which are never evicted.
  var messageBytes: Int = 0
  /// What descriptors beyond their allowance take from new data and from saved results; see `balanceDescriptors`.
  var excessLogPages: Int = 0
  var excessMapBytes: Int = 0
  /// Flags of every record that is written, beside its own: see `Replicator.unsafelyAnswered`.
  var writeFlags: UInt8 = 0
  /// Partitions that got records since `takeTouched`, by index.
  let touched: UnsafeMutablePointer<UnsafeMutablePointer<Partition>>
  var touchedCount = 0
  /// Bytes of records that are some key's, and of records in the log that are nobody's any more.
  package var liveBytes = 0
  package var deadBytes = 0
  /// Of the former, what dies as soon as a majority has the records that replaced it, or the removals.
  package internal(set) var victimBytes = 0
  /// Totals since the start.
  package var expiredTotal = 0
  package var evictedTotal = 0
  /// Removals that partitions keep for slow readers: see `Store+Removals`.
  var removalHolds: [RemovalHold] = []
  var mapCounts: MapCounts
  var ordered: OrderedIndexes = OrderedIndexes()

  /// - Parameters:
  ///   - processBase: start of the process-wide reservation, aligned to 2 MiB in production and to 8 bytes at least.
  ///   - processBytes: its length, at most 512 GiB.
  ///   - range: this core's bytes of it, whole 2-MiB areas in production and whole pages at least. Larger than
  ///     `settings.memory`, twice as large for comfort: what is not used costs nothing, and a run of pages needs an
  ///     aligned hole.
  ///   - partitions: the block of partitions this core owns.
  package init(
    processBase: UnsafeMutableRawPointer, processBytes: Int, range: Range<Int>, partitions owned: Range<Int>,
    settings: StoreSettings
  ) {
    precondition(range.lowerBound >= 0 && range.upperBound <= processBytes)
    base = processBase
    pages = PageZones(base: processBase, range: range, extents: settings.extents)
    processPages = processBytes >> PageAllocator.pageShift
    firstPartition = owned.lowerBound
    partitionTotal = owned.count
    evicts = settings.eviction == .lru && !owned.isEmpty
    maximumValue = settings.maximumValue
    limitPages = min(settings.memory, range.count + (settings.extents?.count ?? 0)) >> PageAllocator.pageShift
    sharePages = limitPages
    (isEvictionEnabled, isEvicting) = (evicts, evicts)
    quota = settings.quota
    maximumSegment = min(max(floorPowerOfTwo(settings.memory / 256), 4 << 10), settings.geometry.maximumSegment)
    largestShared = max(maximumSegment / 8, 4 << 10)
    reservePages = min(limitPages / 8, owned.count + 2 * PageAllocator.pages(maximumSegment))
    overdraftPages = MemoryQuota.pages(
      bytes: BudgetPlan.overdraft(share: limitPages << PageAllocator.pageShift, partitions: owned.count))
    copyPages = min(limitPages / 16, PageAllocator.pages(8 << 20))
    // Each partition has a segment that is partly empty, and a page's rest here and there.
    let usable = (limitPages - reservePages - copyPages) << PageAllocator.pageShift - owned.count * 1536
    mostAlive = usable / 20 * 18
    evictionBound = mostAlive
    let perPartition = settings.memory / max(owned.count, 1)
    toldVictims = perPartition / 32
    mostToleratedDead = max(Store.leastSegment, min(perPartition / 16, 4 * Store.leastSegment))
    headroomPages = min(limitPages / 128, 2 * PageAllocator.pages(settings.maximumValue))
    segmentLimit = pages.pageCount + processPages / PageAllocator.pages(largestShared) + 2
    segments = .allocate(capacity: segmentLimit)
    segmentOfPage = .allocate(capacity: processPages)
    geometry = settings.geometry
    tableBuilder = TableBuilder(geometry: settings.geometry)
    precondition(MemoryLayout<Partition>.stride % 64 == 0, "\(MemoryLayout<Partition>.stride)")
    partitions = UnsafeMutableRawPointer.allocate(
      byteCount: owned.count * MemoryLayout<Partition>.stride, alignment: 64
    ).bindMemory(to: Partition.self, capacity: owned.count)
    partitions.initialize(repeating: Partition(), count: owned.count)
    indexes = .allocate(capacity: owned.count)
    indexes.initialize(repeating: MapIndex(), count: owned.count)
    hand = EvictionHand(partitions: owned.count, memory: settings.memory)
    mapCounts = MapCounts(partitions: owned.count)
    touched = .allocate(capacity: owned.count)
    scanCursors = .allocate(capacity: owned.count)
    scanCursors.initialize(repeating: ScanCursors(), count: owned.count)
    dueLeaves = 1 << PageAllocator.order(owned.count)
    due = .allocate(capacity: 2 * dueLeaves)
    due.initialize(repeating: .max, count: 2 * dueLeaves)
  }

  deinit {
    for index in 0..<partitionTotal {
      partitions[index].victims.deallocate()
      partitions[index].table.deallocate()
      partitions[index].heap.deallocate()
      partitions[index].oldHeap.deallocate()
      _ = removeLogs(partitions + index)
    }
    partitions.deallocate()
    indexes.deinitialize(count: partitionTotal)
    indexes.deallocate()
    touched.deallocate()
    scanCursors.deallocate()
    segments.deallocate()
    segmentOfPage.deallocate()
    due.deallocate()
  }

  // MARK: Looking up

  /// The partition of a key's hash; it must be one of this core's.
  @inline(__always)
  func partition(_ hash: UInt64) -> UnsafeMutablePointer<Partition> {
    let index: Int = Int(PartitionID(hash: hash).rawValue) &- firstPartition
    assert(UInt(bitPattern: index) < UInt(bitPattern: partitionTotal), "the partition is another core's")
    return partitions + index
  }

  @inline(__always)
  func partition(_ id: PartitionID) -> UnsafeMutablePointer<Partition> {
    let index = Int(id.rawValue) &- firstPartition
    precondition(UInt(bitPattern: index) < UInt(bitPattern: partitionTotal), "the partition is another core's")
    return partitions + index
  }

  @inline(__always)
  func id(_ p: UnsafeMutablePointer<Partition>) -> PartitionID {
    PartitionID(UInt16(truncatingIfNeeded: p - partitions &+ firstPartition))
  }

  @inline(__always)
  func record(_ position: UInt64) -> RecordView {
    assert(position != TableLayout.position(of: Poison.word), "a freed slot of the store was read")
    return RecordView(base + Int(position &<< 3))
  }

  /// The record that an occupied slot points to.
  @inline(__always)
  func record(of word: Slot) -> RecordView {
    let record = record(TableLayout.position(of: word))
    Poison.check(record.base)
    return record
  }

  @inline(__always)
  func position(_ record: RecordView) -> UInt64 { UInt64((record.base - UnsafeRawPointer(base)) &>> 3) }

  /// The key's record, or nil when it has none or its time to live ran out by `now`.
  ///
  /// - Parameter hint: the slot that it probably has.
  @inline(always)
  func find(_ key: KeyRef, now: UInt64, hint: UnsafeMutablePointer<Slot>?) -> RecordView? {
    guard let slot = slot(partition(key.hash), key, hint: hint) else { return find(key, now: now) }
    let word = slot.pointee
    let record = self.record(of: word)
    if record.isExpired(at: now) { return find(key, now: now) }
    if evicts && word & TableLayout.referenced == 0 { slot.pointee = word | TableLayout.referenced }
    return record
  }

  /// The key's record, or nil when it has none or its time to live ran out by `now`.
  @inline(never)
  package func find(_ key: KeyRef, now: UInt64) -> RecordView? {
    guard let (slot, record) = search(partition(key.hash), key), !hasExpired(record, at: now) else { return nil }
    if evicts && slot.pointee & TableLayout.referenced == 0 { slot.pointee |= TableLayout.referenced }
    return record
  }

  /// The key's record without any trace of its being read.
  func peek(_ key: KeyRef) -> RecordView? { search(partition(key.hash), key)?.record }

  /// The key's slot and its record, expired or not.
  @inline(__always)
  func search(
    _ p: UnsafeMutablePointer<Partition>, _ key: KeyRef
  ) -> (slot: UnsafeMutablePointer<Slot>, record: RecordView)? {
    let tag = TableLayout.tag(key.hash)
    var slot = p.pointee.table.home(of: tag)
    while true {
      let word = slot.pointee
      let found = TableLayout.tag(of: word)
      if word == 0 || found > tag { return nil }
      if found == tag {
        let record = self.record(of: word)
        if record.matches(map: key.map, mapCount: key.mapCount, key: key.key, keyCount: key.keyCount) {
          return (slot, record)
        }
      }
      slot += 1
    }
  }

  // MARK: Partitions

  /// The term under which records are written from now on; never lowered.
  package mutating func setEpoch(_ epoch: Epoch, of id: PartitionID) {
    let p = partition(id)
    precondition(epoch.rawValue >= p.pointee.epoch)
    p.pointee.epoch = epoch.rawValue
  }

  /// The epoch the partition's next record is written in; `id` must be this core's.
  package func epoch(of id: PartitionID) -> Epoch { Epoch(partition(id).pointee.epoch) }

  /// The offset the partition's next record gets.
  package func nextOffset(of id: PartitionID) -> Offset { Offset(partition(id).pointee.nextOffset) }

  /// Cleaning keeps tombstones from this offset on, for whoever has not seen them; none by default.
  package mutating func setTombstoneFloor(_ floor: Offset?, of id: PartitionID) {
    let p = partition(id)
    let before = p.pointee.tombstoneFloor
    p.pointee.tombstoneFloor = floor?.rawValue ?? .max
    if p.pointee.tombstoneFloor > before, p.pointee.tombstones > 0 { enqueue(p) }
  }

  // MARK: Sizes

  /// Bytes of pages in use: logs, tables, heaps, staged values.
  package var usedBytes: Int { countedPages << PageAllocator.pageShift }

  /// Pages that count against this core's limit, whosever they are.
  @inline(__always) var countedPages: Int {
    pages.usedPages &- lentPages &+ borrowedPages &+ chargedPages &+ gatheredPages &+ trim.chargedPages
  }

  /// A 2-MiB area of the region (bytes from the base) that went out of use: the reactor may give it back to the kernel
  /// before it calls anything else here. Nil when a bounded search found none.
  package mutating func takeDiscardable() -> Range<Int>? { pages.takeDiscardable() }

  /// A 2-MiB area of the region (bytes from the base) that will probably be written soon: whoever has a thread to spare
  /// may have the kernel give it its memory, so that this store's thread needn't wait for it.
  @inline(__always) package mutating func takeWanted() -> Range<Int>? { pages.takeWanted() }

  /// Bytes that are probably resident but not in use.
  package var surplusBytes: Int { pages.surplusPages << PageAllocator.pageShift }

  /// Whether `surplusBytes` exceeds a limit. Every turn asks, so a cheap upper bound comes first.
  @inline(__always) func hasSurplus(beyond limit: Int) -> Bool {
    idlePages &<< PageAllocator.pageShift > limit && surplusBytes > limit
  }

  private mutating func updateChecks() { checksWrites = isOverdrawn || hasQuotas }

  mutating func addToCount(_ change: Int) { count &+= change }
}

/// The largest power of two that is at most `n`, for n > 0.
func floorPowerOfTwo(_ n: Int) -> Int { 1 << (Int.bitWidth &- 1 &- max(n, 1).leadingZeroBitCount) }
