import Basics
import ServerWire
import Wire

// Decides by what new input contains whether it waits in `ParkedConnections`.
extension Connections {
  /// Parks new input of a connection whose last input was much work, unless it is a single request that takes little.
  @inline(never)
  mutating func parkBulk(
    _ connection: UnsafeMutablePointer<Connection>, _ bytes: UnsafeRawPointer, _ count: Int, _ endpoints: EndpointTable,
    _ shard: borrowing Shard
  ) -> Bool {
    guard !connection.pointee.isBlocked, connection.pointee.peer?.pointee.isInValue != true else { return false }
    if connection.pointee.input.isEmpty, connection.pointee.body == nil {
      connection.pointee.isBulk =
        connection.pointee.client == .http
        ? Self.isMuchWork(requests: bytes.assumingMemoryBound(to: UInt8.self), count, endpoints, shard)
        : count >= FrameLayout.headCount && (FrameView(bytes).count > 1 || FrameView(bytes).length < count)
          && !FrameView(bytes).isLong
    }
    return connection.pointee.isBulk && park(connection, unparsed: count, shard)
  }

  private static func isMuchWork(
    requests bytes: UnsafePointer<UInt8>, _ count: Int, _ endpoints: EndpointTable, _ shard: borrowing Shard
  ) -> Bool {
    var head: RequestHead = RequestHead()
    guard case .complete = RequestParser.parse(bytes, count, limit: shard.limits.head, into: &head)
    else { return false }
    let rest: Int = count - Int(head.headCount) - head.contentLength
    guard head.resource(bytes, endpoints).isKey else { return rest > 0 || head.contentLength > smallInput }
    return rest > 0 && !head.chunked
  }

  /// Leaves a report to a later turn, unless it is next or too many wait. Returns whether parsing has to stop.
  ///
  /// - Parameter unparsed: the bytes of the request and of those behind it.
  @inline(never)
  mutating func parkReport(
    _ connection: UnsafeMutablePointer<Connection>, headCount: Int, unparsed: Int, _ shard: borrowing Shard
  ) -> Bool {
    guard shard.turn.inputBudget.isSpent || parked.areReportsWaiting, !shard.isShuttingDown,
      !refusesReport(to: connection)
    else { return false }
    if !connection.pointee.isQueued { parked.append(report: connection.pointee.id, bytes: headCount) }
    connection.pointee.input.reserve(exactly: unparsed)
    (connection.pointee.isBlocked, connection.pointee.isQueued, hasTurnsDue) = (true, true, true)
    return true
  }

  /// Whether a report gets 503, because the queue is full, or because it is long and the client has probably left.
  func refusesReport(to connection: UnsafeMutablePointer<Connection>) -> Bool {
    guard parked.hasManyReports else { return false }
    if connection.pointee.hasHungUp { return true }
    return parked.areReportsWaiting && parked.reportBytes > memory.limits[.input] / 2
  }
}
