import Basics

/// The clients whose large values wait, unread and in order, while memory is freed for the first of them.
struct UploadLine {
  fileprivate struct Upload {
    let connection: ConnectionID
    let pages: Int
    /// Bytes that it has reserved in the `bodies` pool.
    let granted: Int
    /// When it stops waiting, and is stored or refused at once (monotonic nanoseconds).
    let expiry: UInt64
  }

  fileprivate var waiting: ArraySlice<Upload> = []
  /// The connection that has just left the line.
  fileprivate var admitted: ConnectionID?
  /// When the next step is due (monotonic nanoseconds).
  fileprivate(set) var deadline: UInt64 = .max

  /// Nanoseconds between the steps of a store that waits for other nodes or cores.
  fileprivate static var retryInterval: UInt64 { 1_000_000 }
}

extension Shard {
  /// Whether large values wait at their clients while earlier ones are not stored yet; see `PacedUploads`.
  var pacesUploads: Bool { isReplicated && store.isEvicting }
}

extension Connections {
  /// Blocks a client whose value of so many bytes has to wait for memory. Returns whether it did.
  mutating func mustWait(_ connection: UnsafeMutablePointer<Connection>, toStore bytes: Int, _ shard: inout Shard)
    -> Bool
  {
    // In a cluster, a shorter value waits as an operation.
    guard uploads.admitted.take() != connection.pointee.id, !shard.isShuttingDown,
      !shard.isReplicated || shard.partitions.isEmpty || bytes > shard.limits.editedValue,
      connection.pointee.peer?.pointee.isOfNode != true,
      let pages: Int = shard.store.pagesToGather(forValue: bytes)
    else { return false }
    let expiry: UInt64 = shard.monotonic + UInt64(shard.limits.writeTimeout) * 1_000_000
    let id: ConnectionID = connection.pointee.id
    let granted: Int = memory.takeGrant(in: .bodies, for: .connection(id))
    uploads.waiting.append(UploadLine.Upload(connection: id, pages: pages, granted: granted, expiry: expiry))
    (connection.pointee.isBlocked, connection.pointee.isQueued, uploads.deadline) = (true, true, 0)
    return true
  }

  /// Takes one step for the first upload. Returns true if that has unblocked its connection, which must then be parsed
  /// before any other write.
  mutating func advanceUploads(_ shard: inout Shard) -> Bool {
    guard shard.monotonic >= uploads.deadline, let upload: UploadLine.Upload = uploads.waiting.first else {
      return false
    }
    let connection: UnsafeMutablePointer<Connection>? = find(upload.connection).flatMap {
      $0.pointee.state == .open ? $0 : nil
    }
    if connection != nil, shard.monotonic < upload.expiry, !shard.isShuttingDown {
      guard shard.turn.budget.allowsStep(isFirst: true) else { return false }
      switch shard.store.gather(upload.pages, time: shard.wall) {
      case .advancing:
        shard.turn.budget.exhaust()
        return false
      case .stalled where shard.isReplicated, .waiting:
        uploads.deadline = shard.monotonic + UploadLine.retryInterval
        return false
      case .stalled, .complete: break
      }
    }
    shard.store.gatheredPages = 0
    uploads.waiting.removeFirst()
    uploads.deadline = uploads.waiting.isEmpty ? .max : 0
    if uploads.waiting.isEmpty { uploads.waiting = [] }
    if upload.granted > 0 { memory.restoreGrant(upload.granted, in: .bodies, for: .connection(upload.connection)) }
    guard let connection else { return false }
    uploads.admitted = upload.connection
    dequeue(connection)
    return true
  }
}
