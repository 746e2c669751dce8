import Engine
import ServerWire
import Wire

/// How far a snapshot is that a client takes: what was written, and what is to be asked next.
final class SnapshotStream {
  /// What one question is about.
  enum Question {
    /// A page of a partition's keys.
    case keys
    /// A value that is too long for a page.
    case value
    /// What changed in the partition's atomic maps since its first page of keys.
    case changes
    /// A page of the results of its writes with an idempotency key.
    case results
    /// A partition's next log.
    case log
    /// A page of its messages.
    case messages
    /// A chunk of its consumer groups.
    case groups
  }

  enum Kind {
    case regular
    /// Of a cluster that is closing: at full speed, and only from owners that refuse writes.
    case final
    /// Partitions without an owner come from this node's copies, or are left out.
    case partial
  }

  /// How often the keys of a partition are begun anew.
  private static var maximumRestarts: Int { 3 }

  var writer: SnapshotWriter
  let kind: Kind
  /// Whether the next question goes to this node's copy.
  var readsCopy = false
  /// Whether the answer is sent in chunks (RFC 9112, section 7.1): clients of HTTP/1.0 don't know them.
  let isChunked: Bool
  /// The partition that is being read; `partitionCount` behind the last one.
  private(set) var partition = 0
  /// Where its keys go on, and whether they are through.
  private var tag: UInt32 = 0
  private var isBehindKeys = false
  /// Up to which offset of the partition's log the snapshot has its atomic maps; nil before the first page of keys.
  private(set) var known: UInt64?
  private var needsChanges = false
  /// The number of the partition's next result; nil behind the last one.
  private(set) var nextResult: UInt64? = 0
  /// Where in the snapshot the partition's keys begin, which data they are of (`ClusterState.life`), and how often they
  /// were begun anew.
  private var start = 0
  private var life: UInt32 = 0
  private var restarts = 0
  /// When the first page of keys came, and the first one of changes, if any (monotonic nanoseconds).
  private var beganAt: UInt64 = 0
  private var followedSince: UInt64?
  /// Records without their values, which come one by one.
  private(set) var bareRecords: [[UInt8]] = []
  /// The log that is being read, or was last, and whether more of its messages are to come, up to which one.
  private(set) var log = LogPiece(name: [])
  private var hasMessages = false
  private var lastMessage: UInt64?
  private var logBase: UInt64 = 0
  /// Where its consumer groups continue; nil if it has no more.
  private(set) var groupCursor: [UInt8]?
  /// Bytes that are still to follow what was written last: the end of a long value's block, and of a chunk.
  var owed: [UInt8] = []
  /// When the next question may be asked (monotonic nanoseconds).
  var notBefore: UInt64 = 0
  /// When the last answer came that was of use (monotonic nanoseconds).
  var progressAt: UInt64

  init(_ writer: SnapshotWriter, kind: Kind, isChunked: Bool, now: UInt64) {
    self.kind = kind
    self.writer = writer
    self.isChunked = isChunked
    progressAt = now
  }

  /// What is to be asked next; nil if there is nothing more.
  var question: Question? {
    if !bareRecords.isEmpty { return .value }
    if partition == partitionCount { return nil }
    if hasMessages { return .messages }
    if groupCursor != nil { return .groups }
    if !isBehindKeys { return .keys }
    if needsChanges { return .changes }
    return kind == .final && nextResult != nil ? .results : .log
  }

  /// Where a partition's keys are to go on.
  var listing: FrameListing {
    FrameListing(partition: UInt16(partition), end: UInt16(partition) + 1, tag: tag, keys: .max, slots: .max)
  }

  /// The next page that can be read ahead.
  var cursor: SnapshotReadAhead.Cursor {
    guard isBehindKeys else { return .init(partition: partition, tag: tag) }
    return log.name.isEmpty ? .logs(of: partition) : .init(partition: partition + 1)
  }

  /// Whether `question` is for that page.
  var isAtCursor: Bool { question == .keys || question == .log && log.name.isEmpty }

  /// The first byte of a request for keys.
  var keysMark: UInt8 { kind == .final ? PartitionPage.finalKeysMark : Keyspace.keysMark }

  // MARK: Answers

  /// Whether a partition's atomic maps change faster than the snapshot follows, or it couldn't follow too often.
  func isHopeless(now: UInt64, patience: UInt64) -> Bool {
    if restarts > SnapshotStream.maximumRestarts { return true }
    guard let followedSince else { return false }
    return now > followedSince + patience + 2 * (followedSince - beganAt)
  }

  /// Takes a page of keys, and writes the records that have their values; false if it isn't one.
  func take(keys bytes: UnsafeRawBufferPointer, life: UInt32, now: UInt64, to text: inout [UInt8]) -> Bool {
    guard let page = PartitionPage(bytes) else { return false }
    var (records, results) = ([RecordView](), [UInt8]())
    let isTaken = takeRecords(bytes) { record in
      if record.isAppendResult {
        results += UnsafeRawBufferPointer(start: record.base, count: record.room)
      } else if record.isPut {
        records.append(record)
      }
    }
    guard isTaken else { return false }
    if known == nil { (known, start, self.life, beganAt) = (page.last, writer.bytes, life, now) }
    tag = page.listing.tag
    isBehindKeys = Int(page.listing.partition) != partition
    needsChanges = needsChanges || page.needsChanges
    text.reserveCapacity(bytes.count + SnapshotLayout.blockHeadCount)
    if !records.isEmpty { writer.append(records: records[...], to: &text) }
    results.withUnsafeBytes { write(results: $0, to: &text) }
    return true
  }

  /// Takes a page of results, and writes it; false if it isn't one.
  func take(results bytes: UnsafeRawBufferPointer, to text: inout [UInt8]) -> Bool {
    guard let page = PartitionPage(bytes), takeRecords(bytes, { _ in }) else { return false }
    write(results: UnsafeRawBufferPointer(rebasing: bytes[PartitionPage.count...]), to: &text)
    nextResult = Int(page.listing.partition) == partition ? page.last : nil
    return true
  }

  private func write(results: UnsafeRawBufferPointer, to text: inout [UInt8]) {
    if !results.isEmpty { writer.append(results: results, of: PartitionID(UInt16(partition)), to: &text) }
  }

  /// Looks at all records of a page, and notes those that come without their values; false if it isn't a page.
  private func takeRecords(_ page: UnsafeRawBufferPointer, _ look: (RecordView) -> Void) -> Bool {
    let bare = bareRecords
    var cursor = RecordCursor(UnsafeRawBufferPointer(rebasing: page[PartitionPage.count...]))
    while let record = cursor.next() {
      look(record)
      if record.kind == .remove {
        bareRecords.append([UInt8](UnsafeRawBufferPointer(start: record.base, count: record.room)))
      }
    }
    if !cursor.isAtEnd { bareRecords = bare }
    return cursor.isAtEnd
  }

  /// Takes a page of changes, and writes it; false if it isn't one. If changes can't be told, the keys begin anew, and
  /// what was written of them is void.
  func take(changes bytes: UnsafeRawBufferPointer, life: UInt32, now: UInt64, to text: inout [UInt8]) -> Bool {
    guard let page = PartitionPage(bytes) else { return false }
    followedSince = followedSince ?? now
    guard !page.isForgotten, life == self.life else {
      writer.append(changes: UnsafeRawBufferPointer(rebasing: bytes[..<0]), count: 0, voidFrom: start, to: &text)
      beginKeys()
      restarts += 1
      return true
    }
    var count = 0
    guard takeRecords(bytes, { _ in count += 1 }) else { return false }
    if count > 0 {
      writer.append(changes: UnsafeRawBufferPointer(rebasing: bytes[PartitionPage.count...]), count: count, to: &text)
    }
    known = page.last
    needsChanges = Int(page.listing.partition) == partition
    return true
  }

  private func beginKeys() { (tag, isBehindKeys, known, needsChanges, followedSince) = (0, false, nil, false, nil) }

  /// The first of the values that come one by one is through.
  func removeBareRecord() { bareRecords.removeLast() }

  /// Leaves the current partition.
  func nextPartition() {
    groupCursor = nil
    partition += 1
    beginKeys()
    (log, restarts, hasMessages, bareRecords, nextResult) = (LogPiece(name: []), 0, false, [], 0)
  }

  /// Takes the answer to the question for the next log; false if it isn't one.
  func take(log page: UnsafeRawBufferPointer) -> Bool {
    guard let head = PartitionPage(page) else { return false }
    guard Int(head.listing.partition) == partition else {
      nextPartition()
      return true
    }
    guard let piece = LogPiece(UnsafeRawBufferPointer(rebasing: page[PartitionPage.count...])) else { return false }
    log = piece
    (hasMessages, lastMessage, groupCursor) = (true, nil, piece.hasGroups ? [] : nil)
    return true
  }

  /// Takes a page of messages, which become those of `log`; false if it isn't one. A log is read up to the message that
  /// was its last at first. If it was removed meanwhile, it is read again, and readers drop what precedes the gap.
  func take(messages value: UnsafeRawBufferPointer) -> Bool {
    guard let page = MessagePage(value) else { return false }
    guard lastMessage == nil || page.base == logBase else {
      lastMessage = nil
      return false
    }
    logBase = page.base
    if kind == .final { log.base = page.base }
    var records: [UInt8] = []
    var rest = UnsafeRawBufferPointer(rebasing: value[MessagePage.headCount...])
    for _ in 0..<page.count {
      guard let record = try? RecordView(checkingLayout: rest), record.room <= rest.count else { return false }
      // What is between records in a node's memory isn't always zero.
      records += record.bytes
      records += repeatElement(0, count: record.room - record.length)
      rest = UnsafeRawBufferPointer(rebasing: rest[record.room...])
    }
    let last = lastMessage ?? page.last
    lastMessage = last
    (log.position, log.count, log.records) = (page.next - page.count, Int(page.count), records)
    hasMessages = page.count > 0 && page.next <= last
    return true
  }

  /// Takes a chunk of groups, which becomes that of `log`; false if it isn't one.
  func take(groups page: UnsafeRawBufferPointer) -> Bool {
    let rest: Swift.Slice<UnsafeRawBufferPointer> = page.dropFirst(PartitionPage.count)
    guard let length: Int = rest.first.map(Int.init), rest.count > 1 + length else { return false }
    log.removeMessages()
    (groupCursor, log.groupChunk) = (
      length > 0 ? Array(rest.dropFirst().prefix(length)) : nil, Array(rest.dropFirst(1 + length))
    )
    return true
  }

  /// Where the messages of `log` go on.
  var nextMessage: UInt64 { lastMessage == nil ? 1 : log.position + UInt64(log.count) }
}
