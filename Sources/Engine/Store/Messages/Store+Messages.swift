import Basics
import Wire

// Messages of ordered logs. They are records of the partition's log like all others, so replication, cleaning and
// memory limits know them, but no table has them: each partition has a tree of its `MessageLog`s.
extension Store {
  /// The log of this name, if the partition has any of its messages, or had some.
  @inline(__always)
  func messageLog(_ name: UnsafeRawBufferPointer, in id: PartitionID) -> UnsafeMutablePointer<MessageLog>? {
    find(name, partition(id))
  }

  @inline(__always)
  private func find(
    _ name: UnsafeRawBufferPointer, _ p: UnsafeMutablePointer<Partition>
  ) -> UnsafeMutablePointer<MessageLog>? {
    p.pointee.logs?.find(name)
  }

  /// Visits the logs of a partition.
  func visitLogs(in id: PartitionID, _ body: (UnsafeMutablePointer<MessageLog>) -> Void) {
    partition(id).pointee.logs?.visit(body)
  }

  /// Whether a record that the partition has is never taken back.
  func isCommitted(_ record: RecordView, in id: PartitionID) -> Bool { isCommitted(record.offset, in: id) }
  func isCommitted(_ offset: Offset, in id: PartitionID) -> Bool {
    offset.rawValue <= partition(id).pointee.committed
  }

  /// A log's last message.
  func lastMessage(of name: UnsafeRawBufferPointer, in id: PartitionID) -> RecordView? {
    messageLog(name, in: id).flatMap { message(at: $0.pointee.end - 1, of: $0) }
  }

  // MARK: Reading

  /// The message at a position, if it is there.
  func message(at position: UInt64, of log: UnsafeMutablePointer<MessageLog>) -> RecordView? {
    guard position >= log.pointee.first, position < log.pointee.end else { return nil }
    return record(log.pointee.entry(position, base).pointee)
  }

  /// Finds messages that are there: as many as have so many bytes at most, and the first one in any case.
  func findMessages(
    _ places: Range<UInt64>, of log: UnsafeMutablePointer<MessageLog>, bytes limit: Int,
    to found: UnsafeMutablePointer<RecordView>
  ) -> (count: Int, bytes: Int) {
    var (count, bytes) = (0, 0)
    for place in places {
      let record = record(log.pointee.entry(place, base).pointee)
      let room = record.room
      if count > 0, bytes &+ room > limit { break }
      (found + count).initialize(to: record)
      count &+= 1
      bytes &+= room
    }
    return (count, bytes)
  }

  /// Copies records one behind the other; those that are so already, at once.
  func copy(_ records: UnsafeBufferPointer<RecordView>, to room: UnsafeMutableRawPointer) {
    var target = room
    var run = UnsafeRawBufferPointer(start: nil, count: 0)
    for record in records {
      if let start = run.baseAddress, start + run.count == record.base {
        run = UnsafeRawBufferPointer(start: start, count: run.count + record.room)
      } else {
        if let start = run.baseAddress { target.copyMemory(from: start, byteCount: run.count) }
        target += run.count
        run = UnsafeRawBufferPointer(start: record.base, count: record.room)
      }
    }
    if let start = run.baseAddress { target.copyMemory(from: start, byteCount: run.count) }
  }

  /// The position behind the last message that is never taken back.
  func committedEnd(of log: UnsafeMutablePointer<MessageLog>, in id: PartitionID) -> UInt64 {
    let committed = partition(id).pointee.committed
    return firstPosition(of: log) { $0.offset.rawValue > committed }
  }

  /// The first position whose message fulfils a condition that all later ones do, too; else the log's end.
  func firstPosition(of log: UnsafeMutablePointer<MessageLog>, where isLater: (RecordView) -> Bool) -> UInt64 {
    var (low, high) = (log.pointee.first, log.pointee.end)
    // Nearly always it is the end, or just before it.
    if high > low, !isLater(record(log.pointee.entry(high - 1, base).pointee)) { return high }
    while low < high {
      let middle = low + (high - low) / 2
      if isLater(record(log.pointee.entry(middle, base).pointee)) { high = middle } else { low = middle + 1 }
    }
    return low
  }

  /// Where the index has this very record; nil if it was trimmed.
  func entry(
    _ p: UnsafeMutablePointer<Partition>, of message: RecordView
  ) -> UnsafeMutablePointer<UInt64>? {
    guard let log = find(message.map, p) else { return nil }
    let place = message.messagePosition
    guard place >= log.pointee.first, place < log.pointee.end else { return nil }
    let entry = log.pointee.entry(place, base)
    return entry.pointee == position(message) ? entry : nil
  }

  // MARK: Appending

  /// Appends a message of this node's own. Its position is the log's end, or that of the first message of a log which
  /// has none yet.
  package mutating func appendMessage(
    _ value: UnsafeRawBufferPointer, _ contentType: RecordContentType, to name: UnsafeRawBufferPointer,
    at place: UInt64, in id: PartitionID, time: UInt64
  ) throws(StoreError) -> Revision {
    let p = partition(id)
    var head = RecordHead(
      kind: .message, flags: writeFlags, epoch: Epoch(p.pointee.epoch), offset: Offset(0), time: time,
      contentType: contentType)
    let namesStart = head.prefixCount
    let valueStart = namesStart + name.count + 8
    let length = valueStart + value.count
    let room = RecordLayout.padded(length)
    let log = try prepareMessage(p, name, at: place, room: room, for: .write, time: time)
    head.offset = Offset(p.pointee.nextOffset)
    let target = p.pointee.cursor!
    head.write(to: target, length: length, mapCount: name.count, keyCount: 8)
    (target + namesStart).copyMemory(from: name.baseAddress!, byteCount: name.count)
    (target + namesStart + name.count).storeBytes(of: place.littleEndian, as: UInt64.self)
    if let bytes = value.baseAddress { copyValue(target + valueStart, bytes, value.count) }
    RecordLayout.seal(target, valueStart: valueStart, value: value.baseAddress, valueCount: value.count)
    publish(p, log, message: RecordView(target), room: room)
    return Revision(partition: id, epoch: head.epoch, offset: head.offset)
  }

  /// Whether so many messages with so many bytes in all fit, after cleaning if need be.
  mutating func hasRoomForMessages(_ count: Int, bytes: Int, name: Int, time: UInt64) -> Bool {
    let room = bytes + count * (RecordLayout.headerCount + name + 32)
    return room < largestShared || makeRoom(PageAllocator.pages(room), time: time)
  }

  /// Appends a message as another node wrote it.
  mutating func append(
    message record: RecordView, _ p: UnsafeMutablePointer<Partition>, _ time: UInt64
  ) throws(StoreError) {
    let room = record.room
    let log = try prepareMessage(
      p, record.map, at: record.messagePosition, room: room, for: .copy, time: time)
    skip(p, to: record.offset.rawValue)
    copy(record, to: p.pointee.cursor!, room)
    publish(p, log, message: RecordView(p.pointee.cursor!), room: room)
  }

  /// Sees to it that the partition's log and the index have room for a message.
  private mutating func prepareMessage(
    _ p: UnsafeMutablePointer<Partition>, _ name: UnsafeRawBufferPointer, at place: UInt64, room: Int, for claim: Claim,
    time: UInt64
  ) throws(StoreError) -> UnsafeMutablePointer<MessageLog> {
    // Making room may clean this very partition and so use up what it had: look again, but not for ever.
    for _ in 0..<4 where remaining(p) < room {
      guard makeRoom(PageAllocator.pages(room) + 1, for: claim, time: time) else { throw .full }
      _ = openSegment(p, room: room, for: claim)
    }
    guard remaining(p) >= room else { throw .full }
    let log = find(name, p) ?? addLog(name, p, at: place)
    if log.pointee.end != place {
      // What is missing between was trimmed where it comes from, and so was all before it. A log whose only messages
      // were taken back begins anew, maybe before them.
      precondition(place > log.pointee.end || log.pointee.count == 0, "message \(place) after \(log.pointee.end - 1)")
      _ = trim(log, p, before: log.pointee.end, count: .max)
      log.pointee.restart(at: place)
    }
    if log.pointee.needsPage {
      guard let page = takePages(atLeast: 1, preferring: 1, for: claim)?.lowerBound else { throw .full }
      log.pointee.add(page: page)
    }
    return log
  }

  private mutating func addLog(
    _ name: UnsafeRawBufferPointer, _ p: UnsafeMutablePointer<Partition>, at place: UInt64
  ) -> UnsafeMutablePointer<MessageLog> {
    let log = UnsafeMutablePointer<MessageLog>.allocate(capacity: 1)
    log.initialize(to: MessageLog(name: name, at: place))
    logBytes += log.pointee.footprint
    if let root = p.pointee.logs { root.insert(log) } else { p.pointee.logs = log }
    // It is freed again if its first message finds no memory.
    trims.add(log)
    return log
  }

  @inline(__always)
  private mutating func publish(
    _ p: UnsafeMutablePointer<Partition>, _ log: UnsafeMutablePointer<MessageLog>, message: RecordView, room: Int
  ) {
    let offset = p.pointee.nextOffset
    p.pointee.cursor = p.pointee.cursor! + room
    p.pointee.nextOffset = offset &+ 1
    p.pointee.used &+= room
    liveBytes &+= room
    messageBytes &+= room
    log.pointee.append(position(message), room: room, base)
    // Its age may be limited.
    if log.pointee.count == 1 { trims.add(log) }
    if notesChanges { replace(p, nil, by: offset) }
  }

  // MARK: Losing messages

  /// Has the retention of a log looked at, if this key is that of its settings.
  @inline(never)
  mutating func noteSettings(_ key: KeyRef) {
    if let log: UnsafeMutablePointer<MessageLog> = log(withSettingsAt: key) { trims.add(log) }
  }

  private func log(withSettingsAt key: KeyRef) -> UnsafeMutablePointer<MessageLog>? {
    UnsafeRawBufferPointer(start: key.map, count: key.mapCount).equals(KeyRef.logMark)
      ? messageLog(key.name, in: key.partition) : nil
  }

  /// Only the settings of a deleted log are removed, so its messages go too. A copy may never have seen those settings.
  @inline(never)
  mutating func noteRemoval(ofSettings record: RecordView, at offset: Offset, isUndone: Bool = false) {
    guard let log: UnsafeMutablePointer<MessageLog> = log(withSettingsAt: KeyRef(record, hash: record.hash)) else {
      return
    }
    if isUndone {
      log.pointee.removals.removeAll { $0.offset == offset }
    } else {
      log.pointee.removals.append((offset, log.pointee.end))
    }
    trims.add(log)
  }

  /// Whether a message belongs to its log, or may again after a rollback.
  func isNeeded(message: RecordView, _ p: UnsafeMutablePointer<Partition>) -> Bool {
    entry(p, of: message) != nil
      && !find(message.map, p)!.pointee.removals.contains {
        $0.offset.rawValue <= p.pointee.committed && message.messagePosition < $0.end
      }
  }

  /// Frees the descriptor of a log without messages.
  mutating func free(_ log: UnsafeMutablePointer<MessageLog>, in id: PartitionID) {
    precondition(log.pointee.count == 0, "messages are left")
    partition(id).pointee.logs = partition(id).pointee.logs!.removing(log)
    for page in log.pointee.removePages() { pages.free(page, count: 1) }
    logBytes -= log.pointee.footprint
    trims.remove(log)
    log.destroy()
  }

  /// Lets go of messages before a position, the first ones first, `count` at most; none that may be taken back. Nobody
  /// needs a tombstone for them: each copy does this by itself. Answers how many went.
  mutating func trim(
    _ log: UnsafeMutablePointer<MessageLog>, in id: PartitionID, before place: UInt64, count: Int
  ) -> Int { trim(log, partition(id), before: place, count: count) }

  private mutating func trim(
    _ log: UnsafeMutablePointer<MessageLog>, _ p: UnsafeMutablePointer<Partition>, before place: UInt64, count: Int
  ) -> Int {
    var gone = 0
    while gone < count, log.pointee.first < min(place, log.pointee.end) {
      let message = record(log.pointee.entry(log.pointee.first, base).pointee)
      guard message.offset.rawValue <= p.pointee.committed else { break }
      log.pointee.removeFirst(room: message.room)
      messageBytes &-= message.room
      countDead(p, message)
      gone += 1
    }
    while let page = log.pointee.takeFreePage() { pages.free(page, count: 1) }
    return gone
  }

  /// Takes back the last message of its log.
  mutating func undo(message: RecordView, _ p: UnsafeMutablePointer<Partition>) {
    guard let log = find(message.map, p), log.pointee.end == message.messagePosition + 1 else {
      preconditionFailure("message \(message.messagePosition) isn't the last")
    }
    log.pointee.removeLast(room: message.room)
    liveBytes &-= message.room
    messageBytes &-= message.room
  }

  /// Forgets the logs of a partition whose records are gone. Returns their pages, and the bytes of their descriptors
  /// and messages.
  func removeLogs(_ p: UnsafeMutablePointer<Partition>) -> (pages: [Int], bytes: Int, messageBytes: Int) {
    var freed: (pages: [Int], bytes: Int, messageBytes: Int) = ([], 0, 0)
    p.pointee.logs.take()?.visit { log in
      freed.messageBytes += log.pointee.bytes
      freed.pages += log.pointee.removePages()
      freed.bytes += log.pointee.footprint
      log.destroy()
    }
    return freed
  }
}

extension RecordView {
  /// Of a message: its position in its log.
  @inlinable package var messagePosition: UInt64 {
    UInt64(littleEndian: key.baseAddress!.loadUnaligned(as: UInt64.self))
  }
}
