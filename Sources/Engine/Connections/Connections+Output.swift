import Basics
import Wire

// Sends output chunks.
extension Connections {
  /// Hands the next chunk to the reactor, unless one is in flight or the first is a gap.
  @inline(__always)
  mutating func flush(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    guard connection.pointee.output.inFlight == nil else { return }
    guard let first = connection.pointee.output.first else { return }
    guard !first.pointee.isGap, !connection.pointee.output.awaitsImminent else { return }
    if first.pointee.next != nil {
      mergeChunks(connection, first)
      coalesce(connection, first, &shard)
    }
    let chunk = connection.pointee.output.removeFirst()
    connection.pointee.output.inFlight = chunk
    let count = Int(chunk.pointee.count)
    connection.pointee.output.unsent &-= count &+ chunk.pointee.tailCount
    shard.metrics.count(.sentBytes, count &+ chunk.pointee.tailCount)
    connection.pointee.peer?.pointee.traffic.sent &+= count &+ chunk.pointee.tailCount
    schedule(shard.monotonicMilliseconds + UInt64(shard.limits.sendTimeout))
    connection.pointee.sendStart = shard.monotonicMilliseconds
    let isAwaited = isAwaited(connection, chunk, shard)
    connection.pointee.isSendAwaited = isAwaited
    if isAwaited, holdsOutput(connection, chunk) { schedule(shard.monotonicMilliseconds + Limits.stallTimeout) }
    if let tail = chunk.pointee.tail {
      let length = min(chunk.pointee.tailCount, Chunk.maximumSend)
      chunk.pointee.tailSent = length
      shard.effects.append(
        .sendPair(
          connection.pointee.id, UnsafeRawPointer(chunk.bytes), count: count, tail, tailCount: length,
          isAwaited: isAwaited))
    } else {
      shard.effects.append(
        .send(connection.pointee.id, UnsafeRawPointer(chunk.bytes), count: count, isAwaited: isAwaited))
      #if DEBUG
        if shard.configuration.mutation == .sendsTwice { shard.effects.append(shard.effects[shard.effects.count - 1]) }
      #endif
    }
  }

  /// Maximum size of a send whose completion need not be awaited, because it almost always fits the socket buffer.
  private static var shortSend: Int { 16 << 10 }

  /// Whether anything depends on the send's completion: more output, a connection to resume or close, or memory that
  /// this core does not own. Otherwise the completion does not justify a turn and is handled in the next one.
  @inline(__always)
  private func isAwaited(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ shard: borrowing Shard
  ) -> Bool {
    if Int(chunk.pointee.count) &+ chunk.pointee.tailCount > Connections.shortSend { return true }
    if chunk.pointee.pin.kind == .segment || chunk.pointee.pin.kind == .interleaved { return true }
    if shard.isShuttingDown { return true }
    if let next = connection.pointee.output.first, !next.pointee.isGap { return true }
    if connection.pointee.isResting, connection.pointee.stream != 0 { return false }
    return connection.pointee.isBlocked || connection.pointee.isLast || connection.pointee.hasEnded
  }

  /// Handles a completed send. Returns whether the connection is open and can send more.
  @inline(__always)
  mutating func sent(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) -> Bool {
    guard let chunk = connection.pointee.output.inFlight else { return false }
    // A send that was not awaited is reported late, but almost always completed immediately.
    let taken = connection.pointee.isSendAwaited ? shard.monotonicMilliseconds : connection.pointee.sendStart
    connection.pointee.activity = max(connection.pointee.activity, taken)
    if chunk.pointee.tailSent < chunk.pointee.tailCount && connection.pointee.state == .open {
      sendTail(connection, chunk, &shard)
      return false
    }
    connection.pointee.output.inFlight = nil
    release(chunk, &shard)
    guard connection.pointee.state == .open else { return false }
    unblock(connection, &shard)
    let isEnding =
      connection.pointee.isLast && connection.pointee.stream == 0 || connection.pointee.hasEnded || shard.isShuttingDown
    if connection.pointee.output.first != nil || isEnding { markDirty(connection) }
    return true
  }

  /// Hands the next part of a large value to the reactor.
  private mutating func sendTail(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ shard: inout Shard
  ) {
    let length = min(chunk.pointee.tailCount - chunk.pointee.tailSent, Chunk.maximumSend)
    connection.pointee.sendStart = shard.monotonicMilliseconds
    schedule(shard.monotonicMilliseconds + UInt64(shard.limits.sendTimeout))
    shard.effects.append(
      .send(connection.pointee.id, chunk.pointee.tail! + chunk.pointee.tailSent, count: length, isAwaited: true))
    chunk.pointee.tailSent += length
  }

  /// Frees a chunk and what it pins.
  @inline(__always)
  mutating func release(_ chunk: UnsafeMutablePointer<Chunk>, _ shard: inout Shard) {
    if chunk.pointee.pin.kind != .none { releaseTail(chunk, &shard) }
    chunks.give(chunk)
  }

  private mutating func releaseTail(_ chunk: UnsafeMutablePointer<Chunk>, _ shard: inout Shard) {
    switch chunk.pointee.pin.kind {
    case .none, .interleaved: break
    case .segment: shard.unpin(chunk.pointee.pin)
    case .heap: chunk.pointee.tail?.deallocate()
    case .page: shard.pages.give(chunk.pointee.tail)
    case .frameRest: shard.pages.give(chunk.pointee.tail.map { $0 - FrameLayout.headCount })
    case .counted:
      memory.free(UnsafeRawBufferPointer(start: chunk.pointee.tail, count: chunk.pointee.tailCount), chunk.pointee.pin)
    case .frame: releasedFrames.append(chunk.pointee.frame!)
    case .shared: release(shared: chunk.pointee.pin)
    }
  }

  /// Releases a value that won't be sent.
  @inline(__always)
  mutating func release(_ pin: Pin, of value: UnsafeRawBufferPointer, _ shard: inout Shard) {
    switch pin.kind {
    case .none: break
    case .segment: shard.unpin(pin)
    case .heap: value.baseAddress?.deallocate()
    case .counted: memory.free(value, pin)
    case .shared: release(shared: pin)
    case .page, .frame, .frameRest, .interleaved: preconditionFailure("output is never the value of a result")
    }
  }

  /// Makes a large value the tail of a chunk. Without a pin, it is pinned if it is in this core's log, else copied.
  mutating func attach(
    _ value: UnsafeRawBufferPointer, isInLog: Bool, pin: Pin, to chunk: UnsafeMutablePointer<Chunk>,
    of connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard
  ) {
    let kept = keep(value, isInLog: isInLog, pin: pin, &shard)
    setTail(chunk, kept.bytes, kept.pin, connection)
  }

  /// Keeps a value alive for sending: by its pin, by pinning it in this core's log, or as a copy.
  mutating func keep(_ value: UnsafeRawBufferPointer, isInLog: Bool, pin: Pin, _ shard: inout Shard)
    -> (bytes: UnsafeRawBufferPointer, pin: Pin)
  {
    if pin.kind != .none { return (value, pin) }
    if isInLog { return (value, shard.pin(value)) }
    let copy: UnsafeRawBufferPointer = value.heapCopy()
    return (copy, memory.adopt(copy))
  }

  /// Ends the sending half, and discards what the client still sends for a while. Closing with unread input would
  /// reset the connection, which can destroy the last response (RFC 9112, section 9.6).
  mutating func beginDraining(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    precondition(connection.pointee.output.isEmpty, "output is still to be sent")
    connection.pointee.state = .draining
    connection.pointee.phaseStart = shard.monotonicMilliseconds
    discardInput(connection)
    if connection.pointee.isPaused {
      connection.pointee.isPaused = false
      shard.effects.append(.resume(connection.pointee.id))
    }
    shard.effects.append(.shutdownWrite(connection.pointee.id))
    schedule(shard.monotonicMilliseconds + UInt64(shard.limits.lingerTimeout))
  }

  /// Copies what is ready behind a chunk's own bytes into a page, which becomes its tail, if that saves a send. A send
  /// costs as much as copying tens of kilobytes. Replies of frames fill pages by themselves.
  @inline(never)
  private mutating func coalesce(
    _ connection: UnsafeMutablePointer<Connection>, _ first: UnsafeMutablePointer<Chunk>, _ shard: inout Shard
  ) {
    var used = first.pointee.tailCount
    func next() -> UnsafeMutablePointer<Chunk>? {
      guard let next = first.pointee.next, !next.pointee.isGap else { return nil }
      return used + Int(next.pointee.count) + next.pointee.tailCount <= PagePool.pageBytes ? next : nil
    }
    guard connection.pointee.client == .http, next() != nil else { return }
    // A client that stops reading keeps the page.
    guard shard.pages.used * PagePool.pageBytes <= memory.limits[.pages] / 2 else { return }
    let page = shard.pages.take()
    if let tail = first.pointee.tail { page.copyMemory(from: tail, byteCount: used) }
    releaseTail(first, &shard)
    while let chunk = next() {
      (page + used).copyMemory(from: chunk.bytes, byteCount: Int(chunk.pointee.count))
      used += Int(chunk.pointee.count)
      if let tail = chunk.pointee.tail { (page + used).copyMemory(from: tail, byteCount: chunk.pointee.tailCount) }
      used += chunk.pointee.tailCount
      first.pointee.next = chunk.pointee.next
      if connection.pointee.output.last == chunk { connection.pointee.output.last = first }
      release(chunk, &shard)
    }
    (first.pointee.tail, first.pointee.tailCount, first.pointee.pin) = (UnsafeRawPointer(page), used, .page)
  }

  /// Frees all output of a connection that is gone.
  mutating func releaseOutput(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    if let chunk = connection.pointee.output.inFlight { release(chunk, &shard) }
    while connection.pointee.output.first != nil { release(connection.pointee.output.removeFirst(), &shard) }
    connection.pointee.output = Output()
    releaseInterleaved(connection, &shard)
  }
}
