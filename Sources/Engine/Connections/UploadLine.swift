import Basics

/// The clients whose large values wait, unread and in order, while memory is freed for the first of them.
///
/// A chunked upload waits each time that it outgrows its memory. It then keeps its place among the others, so that the
/// oldest are finished before further ones take memory.
struct UploadLine {
  /// A chunked upload, which must not wait for uploads that wait for its memory.
  struct Growth {
    /// The pages that it has already.
    let heldPages: Int
    /// When its request arrived (monotonic nanoseconds).
    let started: UInt64
  }

  /// Times are monotonic nanoseconds.
  fileprivate struct Upload {
    let connection: ConnectionID
    let pages: Int
    let growth: Growth?
    /// Bytes that it has reserved in the `bodies` pool.
    let granted: Int
    let since: UInt64
    /// When the client's own `timeout` ends.
    let expiry: UInt64

    var arrival: UInt64 { growth?.started ?? since }
  }

  /// How a wait has ended.
  fileprivate enum Outcome {
    /// Its memory is free. More of a chunked upload may have arrived by now, which then waits again.
    case ready
    /// Waiting does not help, so it is stored or refused at once.
    case abandoned
    /// The client's own timeout has passed.
    case expired
  }

  fileprivate var waiting: ArraySlice<Upload> = []
  /// The pages of all unfinished chunked uploads, and of those that wait here.
  fileprivate var chunkedPages: Int = 0
  fileprivate var heldPages: Int = 0
  /// The connection whose wait has just ended.
  fileprivate var resumed: (connection: ConnectionID, outcome: Outcome)?
  /// When an upload last got its memory, and a time before which none expires.
  fileprivate var progressedAt: UInt64 = 0
  fileprivate var nextExpiry: UInt64 = .max
  /// When the next step is due (monotonic nanoseconds).
  fileprivate(set) var deadline: UInt64 = .max

  /// Nanoseconds between the steps of a store that waits for other nodes or cores.
  fileprivate static var retryInterval: UInt64 { 1_000_000 }

  /// Has a connection's next value refused, after it has waited elsewhere for too long.
  mutating func refuseNext(of connection: ConnectionID) { resumed = (connection, .expired) }

  /// Records how many pages a chunked upload has now.
  mutating func count(pages: Int, of body: UnsafeMutablePointer<BodyState>) {
    chunkedPages += pages - exchange(&body.pointee.countedPages, with: pages)
  }

  /// When an upload stops waiting, and is stored or refused at once: the line has stood still, or is too long.
  fileprivate func endOfPatience(for upload: Upload, _ limits: Limits) -> UInt64 {
    let standstill: UInt64 = max(upload.since, progressedAt) + UInt64(limits.writeTimeout) * 1_000_000
    return min(standstill, upload.since + UInt64(max(limits.writeTimeout, limits.bodyTimeout / 2)) * 1_000_000)
  }
}

extension Shard {
  /// Whether large values wait at their clients while earlier ones are not stored yet; see `PacedUploads`.
  var pacesUploads: Bool { isReplicated && store.isEvicting }
}

extension Connections {
  /// Whether a further upload of so many pages would add to a burst that a cache has yet to store.
  ///
  /// - Parameter growth: nil if its length is known. A chunked upload may be small, so only a crowded store delays
  ///   its start.
  /// - Parameter ignored: pages of other uploads that do not count.
  private func isCongested(
    pages: Int, growth: UploadLine.Growth? = nil, ignoring ignored: Int = 0, _ shard: borrowing Shard
  ) -> Bool {
    guard shard.store.queuesUploads, !shard.partitions.isEmpty else { return false }
    if shard.store.isCrowded(by: pages, ignoring: ignored) { return true }
    guard growth?.heldPages != 0 else { return false }
    return memory.isCongested
      || growth != nil && uploads.chunkedPages - ignored > shard.store.chunkedLimit(growingTo: pages)
  }

  /// Whether a client's value is received on the heap, where it waits for the `bodies` pool, although it might fit.
  func mustCollect(_ bytes: Int, _ shard: borrowing Shard) -> Bool {
    shard.isReplicated && bytes <= shard.limits.editedValue && isCongested(pages: PageAllocator.pages(bytes), shard)
  }

  /// Throws if the connection's wait has just ended with its timeout.
  mutating func checkExpiry(of connection: UnsafeMutablePointer<Connection>) throws(Problem) {
    guard case (connection.pointee.id, .expired)? = uploads.resumed else { return }
    uploads.resumed = nil
    throw .overloaded
  }

  /// Blocks a client whose value of so many bytes has to wait for memory. Returns whether it did. Throws if its
  /// wait has ended, and other uploads still take too much of a cache.
  ///
  /// - Parameter timeout: the request's, in milliseconds; 0 if it has none.
  mutating func mustWait(
    _ connection: UnsafeMutablePointer<Connection>, toStore bytes: Int, growth: UploadLine.Growth? = nil,
    timeout: UInt32, _ shard: inout Shard
  ) throws(Problem) -> Bool {
    try checkExpiry(of: connection)
    let id: ConnectionID = connection.pointee.id
    let outcome: UploadLine.Outcome? = uploads.resumed.take().flatMap { $0.connection == id ? $0.outcome : nil }
    if outcome == .abandoned, !shard.partitions.isEmpty,
      shard.store.isOvercrowded(by: PageAllocator.pages(bytes), ignoring: growth?.heldPages ?? 0)
    {
      throw .outOfHeadroom
    }
    // In a cluster, a shorter value waits as an operation.
    guard outcome != .abandoned, !shard.isShuttingDown,
      !shard.isReplicated || shard.partitions.isEmpty || growth != nil || bytes > shard.limits.editedValue,
      connection.pointee.peer?.pointee.isOfNode != true, let pages: Int = shard.store.pagesToGather(forValue: bytes),
      outcome != .ready && isCongested(pages: pages, growth: growth, shard)
        || !shard.store.hasGathered(pages, time: shard.wall)
    else { return false }
    let expiry: UInt64 = timeout == 0 ? .max : shard.monotonic + UInt64(timeout) * 1_000_000
    let upload: UploadLine.Upload = UploadLine.Upload(
      connection: id, pages: pages, growth: growth, granted: memory.takeGrant(in: .bodies, for: .connection(id)),
      since: shard.monotonic, expiry: expiry)
    let place: Int? = growth == nil ? nil : uploads.waiting.firstIndex { $0.arrival > upload.arrival }
    uploads.waiting.insert(upload, at: place ?? uploads.waiting.endIndex)
    uploads.heldPages += growth?.heldPages ?? 0
    (uploads.deadline, uploads.nextExpiry) = (0, min(uploads.nextExpiry, expiry))
    (connection.pointee.isBlocked, connection.pointee.isQueued) = (true, true)
    return true
  }

  /// Takes one step for the first upload. Returns true if that has unblocked a connection, which must then be parsed
  /// before any other write.
  mutating func advanceUploads(_ shard: inout Shard) -> Bool {
    guard shard.monotonic >= uploads.deadline, let upload: UploadLine.Upload = uploads.waiting.first else {
      return false
    }
    if shard.monotonic >= uploads.nextExpiry {
      let now: UInt64 = shard.monotonic
      if let index: Int = uploads.waiting.firstIndex(where: { $0.expiry <= now }) {
        return resumeUpload(at: index, .expired, &shard)
      }
      uploads.nextExpiry = uploads.waiting.reduce(.max) { min($0, $1.expiry) }
    }
    if find(upload.connection)?.pointee.state == .open, !shard.isShuttingDown,
      shard.monotonic < uploads.endOfPatience(for: upload, shard.limits)
    {
      guard shard.turn.budget.allowsStep(isFirst: true) else { return false }
      let isHeldBack: Bool = isCongested(pages: upload.pages, growth: upload.growth, ignoring: uploads.heldPages, shard)
      switch isHeldBack ? .waiting : shard.store.gather(upload.pages, time: shard.wall) {
      case .advancing:
        shard.turn.budget.exhaust()
        return false
      case .waiting:
        uploads.deadline = shard.monotonic + UploadLine.retryInterval
        return false
      case .complete:
        uploads.progressedAt = shard.monotonic
        return resumeUpload(at: uploads.waiting.startIndex, .ready, &shard)
      case .impossible: break
      }
    }
    return resumeUpload(at: uploads.waiting.startIndex, .abandoned, &shard)
  }

  private mutating func resumeUpload(at index: Int, _ outcome: UploadLine.Outcome, _ shard: inout Shard) -> Bool {
    let isFirst: Bool = index == uploads.waiting.startIndex
    let upload: UploadLine.Upload = isFirst ? uploads.waiting.removeFirst() : uploads.waiting.remove(at: index)
    if isFirst { shard.store.gatheredPages = 0 }
    uploads.heldPages -= upload.growth?.heldPages ?? 0
    uploads.deadline = uploads.waiting.isEmpty ? .max : 0
    if uploads.waiting.isEmpty { uploads.waiting = [] }
    if upload.granted > 0 { memory.restoreGrant(upload.granted, in: .bodies, for: .connection(upload.connection)) }
    guard let connection = find(upload.connection), connection.pointee.state == .open else { return false }
    uploads.resumed = (upload.connection, outcome)
    dequeue(connection)
    return true
  }
}
