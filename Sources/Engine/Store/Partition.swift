/// The state of one partition: a table that points into a log. A trivial struct behind a pointer; the first cache line
/// is what a look-up and a put need.
struct Partition {
  // MARK: Table

  var table = KeyTable()
  var epoch: UInt32 = 1

  // MARK: Log

  /// Where the next record goes and where its segment ends; nil without a segment to append to.
  var cursor: UnsafeMutableRawPointer?
  var end: UnsafeMutableRawPointer?
  var nextOffset: UInt64 = 1
  /// Bytes of records in the log, dead ones included.
  var used = 0

  /// Of `used`, what no slot points to.
  var dead = 0

  // MARK: What is needed less often, from the second cache line on

  /// Of `dead`, tombstones.
  var tombstones = 0
  var head: Segment.ID = 0
  var tail: Segment.ID = 0
  /// The segment that `cursor` is in, always the tail; 0 when there is none.
  var open: Segment.ID = 0
  /// Whether its `ScanCursors` were ever set; until then, freeing a segment needn't fetch them.
  var hasScanCursors = false
  /// Tombstones from this offset on are kept by cleaning.
  var tombstoneFloor = UInt64.max

  // MARK: Cleaning

  /// The next segment of the sweep that is under way, and the one its survivors go to; 0 when there is none.
  var sweepNext: Segment.ID = 0
  var sweepOutput: Segment.ID = 0
  /// Waiting in the store's queue, and the next one that waits (index + 1; 0 ends the queue).
  var isQueued = false
  /// Nothing expires or is evicted here by itself: another node decides, or is about to.
  var isPassive = false
  /// Among the store's `touched`.
  var isTouched = false
  /// Its log came from another node from the first record on, without what cleaning had taken out there.
  var isCopy = false
  var nextQueued: UInt32 = 0

  // MARK: Expiry

  var heap = ExpiryHeap()
  /// The heap that is being cleaned: its entries move to `heap` if they still mean something.
  var oldHeap = ExpiryHeap()
  private var expiring32: UInt32 = 0

  /// Pages of the log's segments.
  var logPages: UInt32 = 0
  /// Of `waste`, what the last sweep to make room couldn't get back.
  var settledWaste = 0

  // MARK: Replication

  /// No record up to this offset is ever taken back; all are so where nothing is replicated.
  var committed = UInt64.max
  /// What the records beyond `committed` replaced: see `Store+Replication`.
  var victims = VictimRing()
  /// Of removals up to this offset some may be gone from the log.
  var forgotten: UInt64 = 0
  /// Where the record of an offset lies, or would: in the segment that is appended to. A hint for `scanNew`.
  /// 0 where nothing is remembered: a place means nothing once another segment is appended to.
  var hintOffset: UInt64 = 0
  var hintPlace: UInt64 = 0

  /// Bytes of what the records beyond `committed` replaced: they die when those are committed.
  var victimBytes = 0
  /// The ordered logs that it has messages of.
  var logs: UnsafeMutablePointer<MessageLog>?

  /// Live records that have an expiry; no more than there are keys.
  var expiring: Int {
    get { Int(expiring32) }
    set { expiring32 = UInt32(truncatingIfNeeded: newValue) }
  }
  /// Keys, including expired ones that were not removed yet; fewer than 2^31.
  @inline(__always) var count: Int { table.count }

  /// Bytes of dead records that cleaning can get back.
  var reclaimable: Int { tombstoneFloor == .max ? dead : dead &- tombstones }

  /// Bytes of the log's pages that hold nothing anybody needs: dead records, and rests of pages. What is left of the
  /// segment that is appended to isn't counted, it will be used.
  var waste: Int {
    let rest = if let cursor, let end { end - cursor } else { 0 }
    return Int(logPages) << PageAllocator.pageShift &- rest &- used &+ reclaimable
  }
}
