import Basics

/// The connections that wait for their turn while the output account is at its limit.
///
/// A few deep pipelines cost much less per request than many shallow ones, so throughput holds under overload.
/// A connection with one request at a time never waits here.
struct PipelineQueue {
  /// The account's limit in chunks, which every request checks; -1 while connections wait, so that no other pipeline
  /// overtakes them.
  fileprivate var threshold: Int = 0
  fileprivate var waiting: ArraySlice<ConnectionID> = []
  /// The connections that resumed last, and when their turns end at the latest (monotonic nanoseconds).
  fileprivate var active: [(id: ConnectionID, until: UInt64)] = []
  /// When `resumeNextPipeline` is due (monotonic nanoseconds); `.max` while no connection waits.
  fileprivate(set) var deadline: UInt64 = .max

  /// Turns that run even without free chunks, since slow readers and long polls may hold those indefinitely.
  fileprivate static var minimumActive: Int { 8 }
  fileprivate static var turnNanoseconds: UInt64 { 20_000_000 }
}

extension Connections {
  /// Whether connections must not pipeline deeply.
  @inline(__always) var isShortOfChunks: Bool { chunks.used > pipelines.threshold }

  private var chunkLimit: Int { memory.limits[.output] / Chunk.pageCount }

  /// Called when the ledger's limits have changed.
  mutating func updatePipelines() { if pipelines.threshold >= 0 { pipelines.threshold = chunkLimit } }

  /// Chunks that a connection may have while `isShortOfChunks`.
  var shareOfChunks: Int {
    let isTight: Bool = pipelines.threshold < 0 || chunks.used / 3 > chunkLimit / 2
    return isTight ? Limits.minimumChunks : max(Limits.throttledChunks, chunkLimit / max(1, open))
  }

  /// Whether a connection with so many pending responses and unsent bytes has its share.
  @inline(never) func hasShareOfChunks(gaps: Int, unsent: Int) -> Bool {
    gaps + unsent / (Chunk.pageCount / 2) >= shareOfChunks
  }

  /// Resumes a blocked connection at the end of this turn, or queues it.
  @inline(never)
  mutating func resumeOrQueue(_ connection: UnsafeMutablePointer<Connection>) {
    guard !connection.pointee.isQueued else { return }
    guard isShortOfChunks, connection.pointee.client == .http else { return dequeue(connection) }
    connection.pointee.isQueued = true
    pipelines.waiting.append(connection.pointee.id)
    (pipelines.threshold, pipelines.deadline) = (-1, 0)
  }

  /// Unblocks the connection whose turn has come. Call it until it returns false, and parse in between.
  mutating func resumeNextPipeline(now: UInt64) -> Bool {
    var active: [(id: ConnectionID, until: UInt64)] = exchange(&pipelines.active, with: [])
    defer { pipelines.active = active }
    active.removeAll { $0.until <= now || find($0.id)?.pointee.output.gaps ?? 0 == 0 }
    pipelines.threshold = chunkLimit
    while !pipelines.waiting.isEmpty {
      if active.count == PipelineQueue.minimumActive {
        guard !isShortOfChunks else {
          (pipelines.threshold, pipelines.deadline) = (-1, active[0].until)
          return false
        }
        active.removeFirst()
      }
      guard let connection = find(pipelines.waiting.removeFirst()) else { continue }
      active.append((connection.pointee.id, now + PipelineQueue.turnNanoseconds))
      dequeue(connection)
      return true
    }
    pipelines.deadline = .max
    return false
  }
}
