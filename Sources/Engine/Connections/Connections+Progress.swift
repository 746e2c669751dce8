import Basics

// Slow transfers. The engine sees only whole sends, so its owner adds what the kernel knows.
extension Connections {
  /// Whether the turn at this time (monotonic nanoseconds) checks connections for timeouts.
  @inline(__always)
  package func isSweepDue(now: UInt64) -> Bool { now / 1_000_000 >= nextSweep }

  /// Restarts the send and linger timeouts that have expired, from when the peer last took data.
  ///
  /// - Parameters:
  ///   - now: monotonic milliseconds.
  ///   - isEmergency: whether clients with large buffers have only `MemoryPressure.stallTimeout`.
  ///   - idleTime: milliseconds since a connection's peer last took data; nil if that is unknown.
  package func creditSendProgress(
    now: UInt64, _ limits: Limits, isEmergency: Bool, idleTime: (ConnectionID) -> UInt64?
  ) {
    let stallTimeout: UInt64 = isEmergency ? MemoryPressure.stallTimeout : Limits.stallTimeout
    for connection in (0..<high).lazy.map({ [slots] in slots + $0 }) {
      let isDraining = connection.pointee.state == .draining
      guard isDraining || connection.pointee.state == .open && connection.pointee.output.inFlight != nil else {
        continue
      }
      let start = isDraining ? connection.pointee.phaseStart : connection.pointee.sendStart
      let stall = stalledSince(connection) == nil ? .max : stallTimeout
      guard now >= start + min(stall, UInt64(isDraining ? limits.lingerTimeout : limits.sendTimeout)),
        let idle = idleTime(connection.pointee.id), idle < now - start
      else { continue }
      if isDraining { connection.pointee.phaseStart = now - idle } else { connection.pointee.sendStart = now - idle }
    }
  }

  /// The connections of clients, as opposed to those of other nodes.
  package var clients: [ConnectionID] {
    (0..<high).compactMap { index in
      guard slots[index].state == .open || slots[index].state == .draining else { return nil }
      let isNode = slots[index].peer?.pointee.isOfNode ?? false
      return isNode ? nil : slots[index].id
    }
  }
}
