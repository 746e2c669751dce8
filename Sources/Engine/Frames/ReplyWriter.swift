import Basics
import Wire

/// Turns results into REPLY and ACK frames. Consecutive results of one request share a frame.
struct ReplyWriter: ~Copyable {
  private let anchor = Anchor()
  /// The connection of the open REPLY, which is written after the bytes of its last chunk or of that chunk's tail. The
  /// REPLY joins the output only when sealed, and nothing else may be written to the connection until then.
  private var reply: UnsafeMutablePointer<Connection>?
  private var replyChunk: UnsafeMutablePointer<Chunk>?
  /// The open REPLY's start, capacity, request id, result count and length.
  private var replyBase: UnsafeMutableRawPointer?
  private var replyCapacity = 0
  private var replyID: UInt64 = 0
  private var replyCount = 0
  private var replyEnd = 0
  /// Connections that get an ACK when the turn ends.
  private var ackDue: [UInt32] = []

  /// Whether a REPLY is yet to be sealed.
  @inline(__always) var isOpen: Bool { reply != nil }
  @inline(__always) var hasAcks: Bool { !ackDue.isEmpty }

  func isOpen(on connection: UnsafeMutablePointer<Connection>) -> Bool { reply == connection }

  /// Schedules an ACK for the end of the turn, if one is wanted.
  @inline(__always)
  mutating func scheduleAck(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    guard !peer.pointee.isAckDue, peer.pointee.wantedAck > peer.pointee.sentAck else { return }
    peer.pointee.isAckDue = true
    ackDue.append(connection.pointee.id.index)
  }
}

extension Connections {
  /// Records that a complete frame of `count` bytes was appended to the chunk.
  @inline(__always)
  mutating func didWriteFrame(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ count: Int,
    _ shard: inout Shard
  ) {
    shard.metrics.count(.framesSent)
    connection.pointee.peer?.pointee.hasSent = true
    advance(connection, chunk, count)
  }
}

extension ReplyWriter {
  // MARK: REPLY

  /// Appends a result to the REPLY that is being written, or starts one.
  ///
  /// - Parameter pin: the value's pin, if another core pinned it for this reply.
  @inline(__always)
  mutating func write(
    _ result: OperationResult, of operation: OperationKind, pin: Pin, _ connection: UnsafeMutablePointer<Connection>,
    id: UInt64, index position: Int, _ connections: inout Connections, _ shard: inout Shard
  ) {
    if result.isInPlace {
      return writeChange(InPlaceChange(result), pin, connection, id: id, index: position, &connections, &shard)
    }
    var body = result.value
    var kind = ResultBody.nothing
    if result.status.isError {
      kind = .sentence
      body = result.message
    } else if result.status == .ok && operation == .get || result.form.isRecord {
      kind = .record
    } else if operation == .get && result.status == .partialContent {
      guard body.count <= shard.limits.copiedValue else {
        return writeRange(result, pin, connection, id: id, index: position, &connections, &shard)
      }
      (kind, body) = (.record, ByteRange.record(of: result, isLong: false, &shard))
    } else if body.count > 0 {
      kind = .value
    }
    // Released clients expect no time to live from an increment.
    if result.timeToLive > 0,
      operation == .increment
        ? connection.pointee.peer!.pointee.isNode && shard.cluster.permits(.standardHTTP)
        : kind == .value || kind == .nothing
    {
      kind = .mortalValue
      body = mortal(body, result.timeToLive, &shard)
    }
    var revision = result.hasRevision ? result.revision : FrameRevision.absent
    if kind == .sentence, !result.hasRevision, let peer = connection.pointee.peer, !peer.pointee.isNode,
      peer.pointee.version >= 5
    {
      revision = Revision(
        partition: PartitionID(0), epoch: Epoch(UInt32(ErrorCode(result.status, body).rawValue)), offset: .none)
    }
    if result.form == .currentRecord, !connection.pointee.peer.unsafelyUnwrapped.pointee.isNode {
      revision = RecordView(body.baseAddress.unsafelyUnwrapped).revision(in: revision.partition)
    }
    let size = ResultLayout.headCount &+ FrameLayout.padded(body.count)
    if FrameLayout.headCount &+ size > Chunk.capacity || (kind == .record && isLong(body, shard)) {
      let large = LargeResult(
        id: id, index: position, status: result.status, kind: kind, revision: revision, body: body,
        isInLog: result.isInLog, pin: pin, staleness: result.staleness.rawValue)
      let isPage = [.readMessages, .readChanges, .readPartition, .listValues].contains(operation)
      if kind == .value,
        body.count > FrameLayout.maximumBody || isPage && connections.interleaves(body.count, on: connection, shard)
      {
        return writeWrapped(large, connection, &connections, &shard)
      }
      return writeLarge(large, connection, &connections, &shard)
    }
    let at = reserveResult(connection, id, size, &connections, &shard)
    let isReplayed = result.isReplayed && connection.pointee.peer.unsafelyUnwrapped.pointee.isNode
    ResultLayout.write(
      to: at, index: position, status: result.status.rawValue, kind, length: body.count, revision: revision,
      staleness: result.isGrant
        ? ResultLayout.granted : isReplayed ? ResultLayout.replayed : result.staleness.rawValue)
    if body.count > 0 {
      at.storeBytes(of: 0, toByteOffset: size &- 8, as: UInt64.self)
      (at + ResultLayout.headCount).copyMemory(from: body.baseAddress.unsafelyUnwrapped, byteCount: body.count)
    }
    if pin.kind != .none { connections.release(pin, of: result.value, &shard) }
  }

  /// Writes a page of changes, whose last value is sent from the log.
  @inline(never)
  private mutating func writeChange(
    _ change: InPlaceChange, _ pin: Pin, _ connection: UnsafeMutablePointer<Connection>, id: UInt64, index: Int,
    _ connections: inout Connections, _ shard: inout Shard
  ) {
    sealReply(&connections, &shard)
    let peer = connection.pointee.peer!
    let isInterleaved = connections.interleaves(change.tail.count, on: connection, shard)
    let reply = change.reply(id: id, index: index, isLong: isInterleaved, peer.pointee.outgoing)
    shard.metrics.count(.framesSent)
    if isInterleaved {
      let kept = connections.keep(change.tail, isInLog: true, pin: pin, &shard)
      return connections.interleave(.init(head: reply, bytes: kept.bytes, pin: kept.pin), on: connection, &shard)
    }
    connections.write(reply.span.bytes, to: connection)
    peer.pointee.pageChunk = nil
    connections.attach(
      change.tail, isInLog: true, pin: pin, to: connection.pointee.output.last!, of: connection, &shard)
  }

  /// Writes a byte range that is sent from the log.
  @inline(never)
  private mutating func writeRange(
    _ part: OperationResult, _ pin: Pin, _ connection: UnsafeMutablePointer<Connection>, id: UInt64, index: Int,
    _ connections: inout Connections, _ shard: inout Shard
  ) {
    let large: LargeResult = LargeResult(
      id: id, index: index, status: part.status, kind: .record, revision: part.revision,
      body: ByteRange.record(of: part, isLong: true, &shard), isInLog: part.isInLog, pin: pin,
      staleness: part.staleness.rawValue, longValue: part.value)
    writeLarge(large, connection, &connections, &shard)
  }

  /// Returns the value prefixed with its remaining time to live.
  @inline(never)
  private func mortal(_ value: UnsafeRawBufferPointer, _ timeToLive: UInt64, _ shard: inout Shard)
    -> UnsafeRawBufferPointer
  {
    let buffer = shard.turn.scratch.take(8 + value.count)
    buffer.storeBytes(of: timeToLive.littleEndian, as: UInt64.self)
    if let start = value.baseAddress { (buffer + 8).copyMemory(from: start, byteCount: value.count) }
    return UnsafeRawBufferPointer(start: buffer, count: 8 + value.count)
  }

  /// Whether a record's value is sent from the log instead of being copied.
  @inline(__always)
  private func isLong(_ record: UnsafeRawBufferPointer, _ shard: borrowing Shard) -> Bool {
    guard record.count > shard.limits.copiedValue else { return false }
    return record.count &- RecordView(record.baseAddress.unsafelyUnwrapped).valueStart > shard.limits.copiedValue
  }

  /// Appends the record that a plain get found. Returns false if it must take the slow path, as when it is sent from
  /// the log.
  @inline(__always)
  mutating func writeFound(
    _ record: RecordView, _ partition: PartitionID, _ entry: UnsafePointer<FrameEntry>,
    _ connections: inout Connections, _ shard: inout Shard
  ) -> Bool {
    let count = record.length
    let size = ResultLayout.headCount &+ FrameLayout.padded(count)
    // The first limit is the stricter one, except for records with long keys.
    guard count <= shard.limits.copiedValue, FrameLayout.headCount &+ size <= Chunk.capacity, !record.isTouched else {
      return false
    }
    let at = reserveResult(entry.pointee.connection, entry.pointee.id, size, &connections, &shard)
    ResultLayout.write(
      to: at, index: Int(entry.pointee.index), status: Status.ok.rawValue, .record, length: count,
      revision: record.revision(in: partition),
      staleness: shard.isReplicated ? shard.staleness(of: partition).rawValue : 0)
    at.storeBytes(of: 0, toByteOffset: size &- 8, as: UInt64.self)
    (at + ResultLayout.headCount).copyMemory(from: record.base, byteCount: count)
    return true
  }

  /// Appends the result of a plain put.
  @inline(__always)
  mutating func writeStored(
    _ stored: PutResult, _ partition: PartitionID, _ entry: UnsafePointer<FrameEntry>, _ connections: inout Connections,
    _ shard: inout Shard
  ) {
    let at = reserveResult(entry.pointee.connection, entry.pointee.id, ResultLayout.headCount, &connections, &shard)
    ResultLayout.write(
      to: at, index: Int(entry.pointee.index), status: stored.status.rawValue, .nothing, length: 0,
      revision: stored.revision(in: partition))
  }

  /// Reserves space for a result in a REPLY to this request.
  @inline(__always)
  private mutating func reserveResult(
    _ connection: UnsafeMutablePointer<Connection>, _ id: UInt64, _ size: Int, _ connections: inout Connections,
    _ shard: inout Shard
  ) -> UnsafeMutableRawPointer {
    if reply == connection && replyID == id,
      replyEnd &+ size <= replyCapacity, replyCount < Int(UInt16.max)
    {
      let at = replyBase.unsafelyUnwrapped + replyEnd
      replyEnd &+= size
      replyCount &+= 1
      return at
    }
    sealReply(&connections, &shard)
    startReply(connection, FrameLayout.headCount &+ size, &connections, &shard)
    reply = connection
    replyID = id
    replyCount = 1
    replyEnd = FrameLayout.headCount &+ size
    return replyBase.unsafelyUnwrapped + FrameLayout.headCount
  }

  /// Finds space for a REPLY that starts with `count` bytes: in the last chunk, in its tail page (a new one if the
  /// chunk is full), or in a new chunk. A chunk and its page go out in one send.
  @inline(__always)
  private mutating func startReply(
    _ connection: UnsafeMutablePointer<Connection>, _ count: Int, _ connections: inout Connections, _ shard: inout Shard
  ) {
    if let last = connection.pointee.output.last, last.pointee.tail != nil || last.room < count {
      return startInPage(connection, last, count, &connections, &shard)
    }
    let chunk = connections.reserve(connection, count)
    replyChunk = chunk
    replyBase = chunk.end
    replyCapacity = chunk.room
  }

  @inline(never)
  private mutating func startInPage(
    _ connection: UnsafeMutablePointer<Connection>, _ last: UnsafeMutablePointer<Chunk>, _ count: Int,
    _ connections: inout Connections, _ shard: inout Shard
  ) {
    let peer = connection.pointee.peer.unsafelyUnwrapped
    replyChunk = last
    if last.pointee.tail == nil {
      let page = shard.pages.take()
      last.pointee.tail = UnsafeRawPointer(page)
      last.pointee.pin = .page
      peer.pointee.pageChunk = last
      peer.pointee.page = page
    } else if peer.pointee.pageChunk != last || last.pointee.tail != UnsafeRawPointer(peer.pointee.page)
      || PeerState.pageCount - last.pointee.tailCount < count
    {
      replyChunk = connections.reserve(connection, count)
      replyBase = replyChunk!.end
      replyCapacity = replyChunk!.room
      return
    }
    replyBase = peer.pointee.page! + last.pointee.tailCount
    replyCapacity = PeerState.pageCount - last.pointee.tailCount
  }

  /// Completes the REPLY that is being written.
  @inline(__always)
  mutating func sealReply(_ connections: inout Connections, _ shard: inout Shard) {
    guard let connection = reply, let chunk = replyChunk else { return }
    reply = nil
    replyChunk = nil
    let length = replyEnd
    let binding = connection.pointee.peer.unsafelyUnwrapped.pointee.outgoing
    FrameLayout.seal(
      replyBase.unsafelyUnwrapped, length: length, .reply, count: replyCount, id: replyID, binding)
    if chunk.pointee.tail == nil { return connections.didWriteFrame(connection, chunk, length, &shard) }
    shard.metrics.count(.framesSent)
    chunk.pointee.tailCount &+= length
    connection.pointee.output.unsent &+= length
    connections.markDirty(connection)
  }

  /// A result that gets a frame of its own, since it doesn't fit a page or isn't copied.
  private struct LargeResult {
    var id: UInt64
    var index: Int
    var status: Status
    var kind: ResultBody
    var revision: Revision
    var body: UnsafeRawBufferPointer
    var isInLog: Bool
    var pin: Pin
    var staleness: UInt8
    /// The record's value, if `body` ends before it.
    var longValue: UnsafeRawBufferPointer?
  }

  /// Writes a frame with one result. A long value is sent from the log, after a copy of the bytes that precede it.
  @inline(never)
  private mutating func writeLarge(
    _ large: LargeResult, _ connection: UnsafeMutablePointer<Connection>, _ connections: inout Connections,
    _ shard: inout Shard
  ) {
    sealReply(&connections, &shard)
    let body = large.body
    let valueStart = large.kind == .record ? RecordView(body.baseAddress!).valueStart : body.count
    var value = large.longValue ?? UnsafeRawBufferPointer(rebasing: body[valueStart...])
    let isLong = value.count > shard.limits.copiedValue  // else it is a whole frame too long for a page
    let copied = isLong ? valueStart : FrameLayout.padded(body.count)
    let count = FrameLayout.headCount + ResultLayout.headCount + copied
    let frame = UnsafeMutableRawPointer.allocate(byteCount: count, alignment: 16)
    let at = frame + FrameLayout.headCount
    if !isLong { frame.storeBytes(of: 0, toByteOffset: count - 8, as: UInt64.self) }
    ResultLayout.write(
      to: at, index: large.index, status: large.status.rawValue, large.kind, length: valueStart + value.count,
      revision: large.revision,
      staleness: large.staleness)
    if let start = body.baseAddress {
      (at + ResultLayout.headCount).copyMemory(from: start, byteCount: min(copied, body.count))
    }
    let binding = connection.pointee.peer!.pointee.outgoing
    FrameLayout.seal(frame, length: count, .reply, isLong: isLong, count: 1, id: large.id, binding)
    shard.metrics.count(.framesSent)
    defer { frame.deallocate() }
    guard isLong else {
      send(frame, count, connection, &connections, &shard)
      var kept = OperationResult(status: large.status)
      kept.value = body
      return connections.release(large.pin, of: kept.value, &shard)
    }
    var pin = large.pin
    if pin.kind != .segment && large.isInLog {
      pin = shard.pin(value)
    }
    if pin.kind != .segment && pin.kind != .shared {
      // The record is in scratch memory, or in a block that the value does not own.
      (value, pin) = connections.keep(value, isInLog: false, pin: .none, &shard)
      connections.release(large.pin, of: large.longValue ?? body, &shard)
    }
    if connections.interleaves(value.count, on: connection, shard) {
      let head = [UInt8](UnsafeRawBufferPointer(start: frame, count: count))
      return connections.interleave(.init(head: head, bytes: value, pin: pin), on: connection, &shard)
    }
    // A send must start with a chunk's own bytes, so the end of the frame goes into the chunk before the value.
    let head = min(count, Chunk.capacity)
    if count > head { send(frame, count - head, connection, &connections, &shard) }
    let chunk = connections.reserve(connection, head)
    chunk.end.copyMemory(from: frame + (count - head), byteCount: head)
    connections.advance(connection, chunk, head)
    connection.pointee.peer!.pointee.pageChunk = nil
    connections.setTail(chunk, value, pin, connection)
  }

  /// Sends a page as the long value of a record without a key: it is too large for a frame, or is to be interleaved.
  @inline(never)
  private mutating func writeWrapped(
    _ large: LargeResult, _ connection: UnsafeMutablePointer<Connection>, _ connections: inout Connections,
    _ shard: inout Shard
  ) {
    var bytes: [UInt8] = []
    RecordHead.append(value: large.body, RecordContentType(), to: &bytes)
    var page = OperationResult(status: large.status)
    page.value = large.body
    connections.release(large.pin, of: page.value, &shard)
    bytes.withUnsafeBytes {
      var wrapped = large
      (wrapped.kind, wrapped.body) = (.record, RecordView($0.baseAddress!).bytes)
      (wrapped.isInLog, wrapped.pin) = (false, .none)
      writeLarge(wrapped, connection, &connections, &shard)
    }
  }

  /// Sends a copy of data that exceeds a page: the first eight bytes from a chunk, the rest from a heap block.
  private mutating func send(
    _ block: UnsafeMutableRawPointer, _ count: Int, _ connection: UnsafeMutablePointer<Connection>,
    _ connections: inout Connections, _ shard: inout Shard
  ) {
    let chunk = connections.chunks.take()
    connection.pointee.output.append(chunk)
    chunk.end.copyMemory(from: block, byteCount: 8)
    connections.advance(connection, chunk, 8)
    connection.pointee.peer!.pointee.pageChunk = nil
    let rest = UnsafeRawBufferPointer(start: block + 8, count: count - 8)
    connections.attach(rest, isInLog: false, pin: .none, to: chunk, of: connection, &shard)
  }

  // MARK: ACK

  /// Writes the ACKs of this turn, at most one per connection.
  mutating func writeAcks(_ connections: inout Connections, _ shard: inout Shard) {
    var position = 0
    while position < ackDue.count {
      let connection = connections.slots + Int(ackDue[position])
      position += 1
      guard let peer = connection.pointee.peer, peer.pointee.isAckDue else { continue }
      peer.pointee.isAckDue = false
      if connection.pointee.state == .open { writeAck(connection, peer, &connections, &shard) }
    }
    ackDue.removeAll(keepingCapacity: true)
  }

  /// Writes an ACK if it would cover an operation that wants one and is not yet acknowledged.
  mutating func writeAck(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>,
    _ connections: inout Connections, _ shard: inout Shard
  ) {
    let applied = peer.pointee.applied
    guard peer.pointee.wantedAck > peer.pointee.sentAck, applied.id > peer.pointee.sentAck else { return }
    peer.pointee.sentAck = applied.id
    sealReply(&connections, &shard)
    let chunk = connections.reserve(connection, AckFrame.frameCount)
    AckFrame.write(id: applied.id, operations: applied.operations, to: chunk.end, peer.pointee.outgoing)
    connections.didWriteFrame(connection, chunk, AckFrame.frameCount, &shard)
  }
}
