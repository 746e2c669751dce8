import Basics
import Wire

/// A REQUEST on its way to another node: the frame's memory, and who waits for each of its operations.
struct LinkFrame {
  /// An operation: who waits, and where it starts.
  struct Entry {
    var token: WaitToken
    var offset: UInt32
    var isDone: Bool
    /// Of a `RelayedPoll`: from when on an empty result means that it is renewed (monotonic milliseconds). Otherwise 0.
    var renewal: UInt64 = 0
  }

  var id: UInt64 = 0
  /// The frame's memory and its bytes so far, head included.
  let base: UnsafeMutableRawPointer
  let capacity: Int
  var end = FrameLayout.headCount
  /// Operations, and those that have no result yet.
  var count = 0
  var remaining = 0
  private(set) var entries: UnsafeMutablePointer<Entry>
  private var entryCapacity: Int
  /// The value that follows the frame: staged for a log, or a block of the frame's own.
  var staged: StagedValue?
  var block: UnsafeMutableRawPointer?
  var valueCount = 0
  var isLong = false
  /// Whether its only operation may wait for minutes; see `RelayedPoll.isLong`.
  var isLongWait: Bool = false
  /// The partition of all its operations, if it has a value to interleave or must stay behind one.
  var partition: PartitionID?
  /// Whether later operations on its key wait for its result, so that it may be sent again after a refusal.
  var blocksKey: Bool = false
  /// Of a long operation that wasn't executed and is to be sent again: who waits, the version of the topology that is
  /// to be known before, and the result if its time ends first.
  var again: (token: WaitToken, version: UInt64, cause: Problem)?
  /// What keeps it: its link, and each chunk of output that points into it.
  var holds = 1

  /// Bytes of an ordinary frame; a larger operation gets a frame of its own.
  static var blockCount: Int { 64 << 10 }

  init(capacity: Int, entries count: Int = 16) {
    (self.capacity, entryCapacity) = (capacity, count)
    // With a larger alignment, glibc does not reuse freed blocks, and the heap grows by hundreds of frames.
    base = .allocate(byteCount: capacity, alignment: 16)
    entries = .allocate(capacity: entryCapacity)
  }

  /// The value that follows a long frame.
  var value: UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: staged?.value.baseAddress ?? UnsafeRawPointer(block), count: valueCount)
  }

  /// Adds an operation that was written at `end` and takes `room` bytes.
  mutating func add(_ token: WaitToken, room: Int) {
    if count == entryCapacity { growEntries() }
    (entries + count).initialize(to: Entry(token: token, offset: UInt32(end), isDone: false))
    end += room
    count += 1
    remaining += 1
  }

  private mutating func growEntries() {
    let larger = UnsafeMutablePointer<Entry>.allocate(capacity: entryCapacity * 4)
    larger.moveInitialize(from: entries, count: count)
    entries.deallocate()
    entries = larger
    entryCapacity *= 4
  }

  /// Frees its memory but not the staged value.
  func deallocate() {
    base.deallocate()
    entries.deallocate()
    block?.deallocate()
  }
}
