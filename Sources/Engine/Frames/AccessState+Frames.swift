import Basics
import ServerWire
import Wire

// Access in the binary protocol: a client shows its token in HELLO, once, and each operation is compared with what
// that permits, which is a bit for nearly all.
extension AccessState {
  /// Looks up the token of a client's HELLO; false if the client is refused.
  func admit(
    _ hello: FrameView, _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) -> Bool {
    guard isGuarded else { return true }
    guard let token = Greeting.token(hello), let grant = table.grant(for: token) else {
      return false
    }
    connection.pointee.credential = .make(Credential(text: [], grant: grant))
    peer.pointee.permitted = OperationKind.permitted(by: grant)
    return true
  }

  /// Refuses an operation that the client may not do.
  ///
  /// - Parameter body: nil if it hasn't arrived yet; the operation is checked again then.
  @inline(__always)
  func check(
    _ kind: OperationKind, _ map: UnsafeRawBufferPointer, _ connection: UnsafeMutablePointer<Connection>,
    _ peer: UnsafeMutablePointer<PeerState>, key: UnsafeRawBufferPointer, body: UnsafeRawBufferPointer?
  ) throws(Problem) {
    if peer.pointee.permitted &>> UInt64(kind.rawValue) & 1 == 0 { try checkSlowly(kind, map, connection, key, body) }
  }

  @inline(never)
  private func checkSlowly(
    _ kind: OperationKind, _ map: UnsafeRawBufferPointer, _ connection: UnsafeMutablePointer<Connection>,
    _ key: UnsafeRawBufferPointer, _ body: UnsafeRawBufferPointer?
  ) throws(Problem) {
    if kind == .lost || kind == .readPartition || kind == .summarize { return try checkAllMaps(connection, .read) }
    // Whoever may do anything may know whom to ask for it.
    if kind == .readRing { return }
    if kind == .deleteKeys, key.starts("/") { return try check(connection, .write, map) }
    let role = kind == .batch && body.map(Self.onlyReads) != false ? .read : kind.role
    try check(connection, role, kind.frameOperation.concernsLog ? key : map)
  }

  /// Whether the body of an atomic batch is well formed, and has nothing but gets.
  private static func onlyReads(_ body: UnsafeRawBufferPointer) -> Bool {
    guard OperationView.count(in: body) != nil else { return false }
    var offset = 0
    while offset < body.count {
      let view = OperationView(body.baseAddress! + offset)
      guard view.operation == .get else { return false }
      offset += FrameLayout.padded(view.length)
    }
    return true
  }
}

extension OperationKind {
  /// What doing it takes.
  package var role: AccessRole {
    switch self {
    case .setLog, .restoreLog, .setMapSettings, .deleteKeys, .setGroup: .admin
    default: isWrite || concernsJobs ? .write : .read
    }
  }

  /// A bit for each kind that a token permits whatever the map.
  static func permitted(by grant: AccessGrant) -> UInt64 {
    guard grant.prefixes.isEmpty else { return 0 }
    return allCases.reduce(0) { $1.role <= grant.role ? $0 | 1 << UInt64($1.rawValue) : $0 }
  }
}
