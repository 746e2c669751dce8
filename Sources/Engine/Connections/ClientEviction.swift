import Basics

/// Chooses the clients to disconnect under critical `MemoryPressure`.
///
/// Those go first that have held the most memory for the longest time, so a client that makes progress stays.
struct ClientEviction {
  private var candidates: [(id: ConnectionID, bytes: Int, cost: Int)] = []

  /// About what the task of a busy stream takes, and OpenSSL's state of a connection.
  private static var streamBytes: Int { 2 * Limits.largeValue }
  private static var tlsBytes: Int { 16 << 10 }

  /// Examines all clients. `now` is in monotonic milliseconds.
  init(_ connections: borrowing Connections, now: UInt64, _ pressure: MemoryPressure) {
    for index in 0..<connections.high {
      let connection: UnsafeMutablePointer<Connection> = connections.slots + index
      guard connection.pointee.state == .open, connection.pointee.peer?.pointee.isOfNode != true else { continue }
      let isEvictable: Bool =
        pressure.isEmergency && connection.pointee.stream != 0 || Self.isEvictable(connection, now: now)
      var bytes: Int = isEvictable ? Self.footprint(of: connection) : 0
      let stalledSince: UInt64? = connections.stalledSince(connection)
      let idleTime: UInt64 = now - min(now, max(connection.pointee.activity, stalledSince ?? 0))
      let isStalled: Bool = stalledSince != nil && idleTime >= MemoryPressure.stallTimeout
      // Large buffers have their own limits, but may have borrowed memory that the data now needs. A stream holds one
      // value at a time, and a snapshot that was cut off would fail again at the same value.
      if isStalled ? pressure.isEmergency : pressure.isLastResort, connection.pointee.stream == 0,
        isEvictable || connection.pointee.output.inFlight != nil || connection.pointee.body != nil,
        case let buffered = Self.bufferedBytes(of: connection, connections.shared), buffered > Limits.largeValue
      {
        bytes = max(bytes, buffered)
      }
      if bytes > 0 { candidates.append((connection.pointee.id, bytes, bytes * (1 + Int(idleTime)))) }
    }
  }

  /// A client that waits for the node gets its responses. Only the HTTP requests behind them can be refused.
  private static func isEvictable(_ connection: UnsafeMutablePointer<Connection>, now: UInt64) -> Bool {
    let isStream: Bool = connection.pointee.stream != 0
    if connection.pointee.output.inFlight != nil {
      // Streams pile up too fast to wait for the timeout.
      if isStream, connection.pointee.output.unsent > Chunk.pageCount { return true }
      return now >= connection.pointee.sendStart + MemoryPressure.stallTimeout
    }
    if isStream { return false }
    if connection.pointee.output.isEmpty, !connection.pointee.isBlocked { return connection.pointee.output.gaps == 0 }
    return connection.pointee.client == .http && !connection.pointee.input.isEmpty
  }

  /// The bytes that closing a connection frees at once. What it has reserved in a `BufferPool` is bounded there.
  private static func footprint(of connection: UnsafeMutablePointer<Connection>) -> Int {
    let kept: Int = connection.pointee.input.count + connection.pointee.input.slack
    let input: Int = kept + (connection.pointee.body?.pointee.collected.count ?? 0)
    let reserved: Int = connection.pointee.grantedBytes
    var bytes: Int = (reserved > 0 ? 0 : input) + (connection.pointee.isEncrypted ? tlsBytes : 0)
    if connection.pointee.stream != 0 {
      if !connection.pointee.isResting { bytes += streamBytes }
    } else if connection.pointee.output.inFlight != nil {
      bytes += Chunk.pageCount + min(Chunk.pageCount, connection.pointee.output.unsent)
    }
    return bytes
  }

  /// The input of a connection and, if it is sending, its output on the heap.
  private static func bufferedBytes(of connection: UnsafeMutablePointer<Connection>, _ shared: borrowing SharedBuffers)
    -> Int
  {
    var bytes: Int = connection.pointee.input.count + (connection.pointee.body?.pointee.collected.count ?? 0)
    if let long = connection.pointee.peer?.pointee.long, long.pointee.collected != nil { bytes += long.pointee.filled }
    guard let inFlight = connection.pointee.output.inFlight else { return bytes }
    for case let start? in [inFlight, connection.pointee.output.first] {
      for chunk in sequence(first: start, next: \.pointee.next) {
        bytes += Chunk.pageCount
        switch chunk.pointee.pin.kind {
        case .heap, .counted, .page, .frameRest: bytes += chunk.pointee.tailCount
        case .shared: bytes += shared.bytesPerReference(chunk.pointee.pin)
        case .none, .segment, .frame, .interleaved: break
        }
      }
    }
    return bytes
  }

  /// The connections that free so many bytes, or fewer if the others would be left with less than `allowance`.
  func victims(toFree wanted: Int, allowance: Int) -> [ConnectionID] {
    var left: Int = min(wanted, candidates.reduce(0) { $0 + $1.bytes } - allowance)
    guard left > 0 else { return [] }
    var victims: [ConnectionID] = []
    for candidate in candidates.sorted(by: { $0.cost > $1.cost }) where left > 0 {
      victims.append(candidate.id)
      left -= candidate.bytes
    }
    return victims
  }
}
