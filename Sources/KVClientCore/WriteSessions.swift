internal import Wire

/// The idempotency key of a write.
package enum ClientRetryKey: Equatable, Sendable {
  /// A session key, which `ClientCore` assigns when it first sends the write.
  case session
  /// An ordinary key, for a write that may wait for long. Nodes keep its result for at least 30 s.
  case ordinary(UInt64, UInt64)

  /// The key's bytes; zeros for a session key.
  var bytes: [UInt8] {
    guard case .ordinary(let client, let number) = self else { return [UInt8](repeating: 0, count: SessionKey.count) }
    return withUnsafeBytes(of: (client.littleEndian, number.littleEndian)) { [UInt8]($0) }
  }
}

/// An idempotency key that also acknowledges the results of earlier writes (RIFL: Lee et al., SOSP 2015).
struct SessionKey: Sendable {
  /// Its bytes.
  static var count: Int { 32 }

  /// The 12 bytes that name the session.
  let name: (UInt64, UInt32)
  var sequence: UInt64
  /// The lowest sequence number that the client may still retry.
  let floor: UInt64

  /// The key of a later write of the same bundle.
  func advanced(by count: Int) -> SessionKey {
    SessionKey(name: name, sequence: sequence + UInt64(count), floor: floor)
  }

  /// Fills in the placeholder of an operation.
  @inline(__always)
  func write(into operation: UnsafeMutableRawPointer) {
    let revisions: UInt16 = OperationLayout.revisionCondition | OperationLayout.minimumCondition
    let before: Int = (OperationView(operation).conditions & revisions).nonzeroBitCount * FrameRevision.count
    let key: UnsafeMutableRawPointer = operation + OperationLayout.headCount + before + 2
    key.storeBytes(of: UInt32(0x6B76_647E).bigEndian, as: UInt32.self)  // kvd~
    key.storeBytes(of: name.0.littleEndian, toByteOffset: 4, as: UInt64.self)
    key.storeBytes(of: name.1.littleEndian, toByteOffset: 12, as: UInt32.self)
    key.storeBytes(of: sequence.bigEndian, toByteOffset: 16, as: UInt64.self)
    key.storeBytes(of: floor.bigEndian, toByteOffset: 24, as: UInt64.self)
  }
}

/// Numbers a client's writes, and tracks which of them it may still retry.
///
/// One slow write holds back its session's floor, so nodes would keep the results of all later writes. Those therefore
/// move to another session. A session is reused once it is idle, which frees the results that it has left behind.
struct WriteSessions: Sendable {
  /// The sequence numbers of one write, or of a bundle.
  struct Reservation: Sendable {
    /// The key of the first write.
    let key: SessionKey
    fileprivate let session: Int
    /// Counts the session's reservations.
    fileprivate let number: Int
  }

  private struct Session: Sendable {
    var next: UInt64 = 1
    /// The first sequence number and the size of each reservation; size 0 once it is released.
    var reservations: [(sequence: UInt64, count: Int)] = []
    /// The index of the oldest one that is not released, and how many were removed from the array.
    var oldest: Int = 0
    var removed: Int = 0
    var inFlight: Int = 0

    var floor: UInt64 { inFlight == 0 ? next : reservations[oldest].sequence }
    /// Whether too many finished writes are above the floor.
    var isBlocked: Bool { Int(next - floor) - inFlight > max(WriteSessions.maximumRetained, inFlight) }
  }

  /// Results that a slow write may keep from being freed: about 1 MB on each replica.
  private static var maximumRetained: Int { 8192 }
  /// If all are blocked, writes stay in the current session.
  private static var maximumSessions: Int { 8 }

  private let client: UniqueID
  private var sessions: [Session] = [Session()]
  private var current: Int = 0

  /// - Parameter client: a random id, from which the names of the sessions are derived.
  init(client: UniqueID) { self.client = client }

  /// Reserves consecutive sequence numbers. The floor stays below them until they are released.
  mutating func reserve(_ count: Int) -> Reservation {
    if sessions[current].isBlocked { leaveCurrentSession() }
    let name: (UInt64, UInt32) = (client.high, UInt32(truncatingIfNeeded: client.low) &+ UInt32(current))
    let key: SessionKey = SessionKey(name: name, sequence: sessions[current].next, floor: sessions[current].floor)
    let number: Int = sessions[current].removed + sessions[current].reservations.count
    sessions[current].reservations.append((key.sequence, count))
    sessions[current].next += UInt64(count)
    sessions[current].inFlight += count
    return Reservation(key: key, session: current, number: number)
  }

  private mutating func leaveCurrentSession() {
    if let idle: Int = sessions.firstIndex(where: { $0.inFlight == 0 }) {
      current = idle
    } else if sessions.count < Self.maximumSessions {
      current = sessions.count
      sessions.append(Session())
    }
  }

  /// Ends a reservation whose writes will never be sent again.
  mutating func release(_ reservation: Reservation) {
    Self.release(reservation.number, in: &sessions[reservation.session])
  }

  private static func release(_ number: Int, in session: inout Session) {
    session.inFlight -= exchange(&session.reservations[number - session.removed].count, with: 0)
    while session.oldest < session.reservations.count, session.reservations[session.oldest].count == 0 {
      session.oldest += 1
    }
    guard session.oldest >= 64, session.oldest * 2 >= session.reservations.count else { return }
    session.reservations.removeFirst(session.oldest)
    session.removed += exchange(&session.oldest, with: 0)
  }
}
