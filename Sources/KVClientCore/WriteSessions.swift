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

extension ClientOperation {
  /// A hash of its map or log and its concern. Writes that have these in common are usually slow together.
  fileprivate var sessionScope: UInt64 {
    bytes.withUnsafeBytes { (buffer: UnsafeRawBufferPointer) -> UInt64 in
      let view: OperationView = OperationView(buffer.baseAddress!)
      let name: UnsafeRawBufferPointer = view.operation.concernsLog ? view.record.key : view.record.map
      let concern: FrameConcern = view.concern ?? FrameConcern()
      let seed: UInt64 = UInt64(concern.write.rawValue) << 8 | UInt64(concern.sync.rawValue)
      return xxh3(name.baseAddress, count: name.count, seed: seed)
    }
  }
}

/// Numbers a client's writes, and tracks which of them it may still retry.
///
/// One slow write holds back its session's floor, so nodes would keep the results of all later writes. All writes share
/// the first session until it is blocked in that way. Each scope then uses a spare session of its own, so that further
/// slow writes do not hold back the results of the others. Reusing an idle session frees its remaining results.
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
    /// Of a spare session, the scope of its writes in flight.
    var scope: UInt64 = 0

    var floor: UInt64 { inFlight == 0 ? next : reservations[oldest].sequence }
    /// Whether too many finished writes are above the floor.
    var isBlocked: Bool { Int(next - floor) - inFlight > max(WriteSessions.maximumRetained, inFlight) }
  }

  /// Results that a slow write may keep from being freed: about 1 MB on each replica.
  private static var maximumRetained: Int { 8192 }
  /// If all are in use, further writes join the first session.
  private static var maximumSessions: Int { 256 }

  private let client: UniqueID
  private var sessions: [Session] = [Session()]

  /// - Parameter client: a random id, from which the names of the sessions are derived.
  init(client: UniqueID) { self.client = client }

  /// Reserves consecutive sequence numbers. The floor stays below them until they are released.
  mutating func reserve(_ count: Int, for operation: borrowing ClientOperation) -> Reservation {
    var current: Int = 0
    if sessions[0].isBlocked { current = spare(for: operation.sessionScope) }
    let name: (UInt64, UInt32) = (client.high, UInt32(truncatingIfNeeded: client.low) &+ UInt32(current))
    let key: SessionKey = SessionKey(name: name, sequence: sessions[current].next, floor: sessions[current].floor)
    let number: Int = sessions[current].removed + sessions[current].reservations.count
    sessions[current].reservations.append((key.sequence, count))
    sessions[current].next += UInt64(count)
    sessions[current].inFlight += count
    return Reservation(key: key, session: current, number: number)
  }

  /// Returns the index of the session for a scope, while the first session is blocked.
  private mutating func spare(for scope: UInt64) -> Int {
    if let own: Int = sessions.firstIndex(where: { $0.scope == scope && !$0.isBlocked }) { return own }
    let index: Int = sessions.firstIndex(where: { $0.inFlight == 0 }) ?? sessions.count
    guard index < Self.maximumSessions else { return 0 }
    if index == sessions.count { sessions.append(Session()) }
    sessions[index].scope = scope
    return index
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
