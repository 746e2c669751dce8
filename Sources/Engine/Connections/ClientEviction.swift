import Basics

/// Chooses the clients to disconnect under critical `MemoryPressure`.
///
/// Those go first that have held the most memory for the longest time, so a client that makes progress stays.
struct ClientEviction {
  private var candidates: [(id: ConnectionID, bytes: Int, cost: Int)] = []

  /// About what the task of a busy stream takes, and OpenSSL's state of a connection.
  private static var streamBytes: Int { 2 * Limits.largeValue }
  private static var tlsBytes: Int { 16 << 10 }
  /// Milliseconds after which a response that its client does not take counts as stalled.
  private static var sendTimeout: UInt64 { 250 }

  /// Examines all clients. `now` is in monotonic milliseconds.
  ///
  /// - Parameter includesAllStreams: also those that wait for the node.
  init(_ connections: borrowing Connections, now: UInt64, includesAllStreams: Bool) {
    for index in 0..<connections.high {
      let connection: UnsafeMutablePointer<Connection> = connections.slots + index
      guard connection.pointee.state == .open, connection.pointee.peer?.pointee.isOfNode != true else { continue }
      guard includesAllStreams && connection.pointee.stream != 0 || Self.isEvictable(connection, now: now) else {
        continue
      }
      let bytes: Int = Self.footprint(of: connection)
      let stalled: Int = Int(now - min(now, connection.pointee.activity))
      if bytes > 0 { candidates.append((connection.pointee.id, bytes, bytes * (1 + stalled))) }
    }
  }

  /// A client that waits for the node gets its responses. Only the HTTP requests behind them can be refused.
  private static func isEvictable(_ connection: UnsafeMutablePointer<Connection>, now: UInt64) -> Bool {
    let isStream: Bool = connection.pointee.stream != 0
    if connection.pointee.output.inFlight != nil {
      // Streams pile up too fast to wait for the timeout.
      if isStream, connection.pointee.output.unsent > Chunk.pageCount { return true }
      return now >= connection.pointee.sendStart + sendTimeout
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
