/// What the sender of a greeting is.
@frozen public enum FrameRole: UInt8, Sendable {
  /// It sends requests.
  case client = 1
  /// It is a node of the cluster.
  case peer = 2
}

/// HELLO and WELCOME: who talks to whom, which version they use, and their limits. Little-endian, ids as in `UniqueID`.
///
/// ```
/// 24  u32  magic: "kvd1"
/// 28  u16  version: in HELLO the highest that is spoken, in WELCOME the one that is used; of a node that speaks to
///          another, 1 more than its feature level
/// 30  u8   role of the sender
/// 31  u8   0
/// 32  16   cluster; in a client's HELLO all zeros for whatever cluster this is
/// 48  16   sender
/// 64  16   receiver; in a client's HELLO all zeros for whatever node this is
/// 80  u64  session: a number that this node gives to no other connection; in a client's HELLO 0
/// 88  u32  bytes of the longest frame that the sender takes; in a client's HELLO 0
/// 92  u32  bytes of the longest value, likewise
/// 96  u32  bytes of the longest key, likewise
/// 100 u32  in a WELCOME to a client of version 3 or later: the hash of the cluster's name; otherwise 0
/// 104 u16  in a client's HELLO with a token: its bytes, which follow, padded
/// 104 16   between nodes that share a key: a nonce
/// 120 16   of a WELCOME with a nonce: its code, see `FrameHandshake`
/// ```
@frozen public struct Greeting: Equatable, Sendable {
  /// See the layout above.
  package var version: UInt16
  package var role: FrameRole
  package var cluster: UniqueID
  package var sender: UniqueID
  package var receiver: UniqueID
  package var session: UInt64
  package var frameLimit: UInt32
  package var valueLimit: UInt32
  package var keyLimit: UInt32
  package var nameHash: UInt32 = 0
  /// The nonce of a keyed greeting; nil of any other.
  package var nonce: UniqueID?

  /// Bytes of a HELLO or WELCOME, and of keyed ones.
  @inlinable package static var frameCount: Int { 104 }
  @inlinable package static var keyedHelloCount: Int { 120 }
  @inlinable package static var keyedWelcomeCount: Int { 136 }
  /// Bytes of the longest token, and of a HELLO with it.
  @inlinable package static var maximumToken: Int { 256 }
  @inlinable package static var maximumHello: Int { 368 }
  /// What all clients speak.
  @inlinable package static var currentVersion: UInt16 { 1 }
  /// The first version in which a node serves `readRing`.
  package static var ringVersion: UInt16 { 2 }
  /// The first version in which a node serves `readMapSettings` and `setMapSettings`.
  package static var settingsVersion: UInt16 { 3 }
  /// The first version in which a WELCOME to a client has a `nameHash`.
  package static var nameVersion: UInt16 { 3 }
  /// The first version in which a node accepts a `SyncMode`.
  package static var syncVersion: UInt16 { 4 }
  /// The first version in which a node serves `deleteKeys`.
  package static var deletionVersion: UInt16 { 5 }
  /// The highest version between clients and nodes.
  package static var clientVersion: UInt16 { deletionVersion }
  /// The version that nodes of a feature level use between each other.
  package static func version(level: UInt8) -> UInt16 { currentVersion + UInt16(level) }
  /// "kvd1"
  @inlinable package static var magic: UInt32 { 0x3164_766B }

  package init(
    version: UInt16 = Greeting.currentVersion, role: FrameRole, cluster: UniqueID, sender: UniqueID, receiver: UniqueID,
    session: UInt64 = 0, frameLimit: UInt32 = 0, valueLimit: UInt32 = 0, keyLimit: UInt32 = 0
  ) {
    self.version = version
    self.role = role
    self.cluster = cluster
    self.sender = sender
    self.receiver = receiver
    self.session = session
    self.frameLimit = frameLimit
    self.valueLimit = valueLimit
    self.keyLimit = keyLimit
  }

  /// The `nameHash` of a cluster's name; never 0.
  package static func hash(name: String) -> UInt32 {
    let hash = Array(name.utf8).withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) }
    return UInt32(truncatingIfNeeded: hash) | 1
  }

  /// Writes the greeting as a whole frame of `frameCount` bytes; `nonce` is ignored.
  package func write(_ kind: FrameKind, to base: UnsafeMutableRawPointer) {
    writeFields(to: base)
    FrameLayout.seal(base, length: Greeting.frameCount, kind, id: 0, .none)
  }

  /// Writes a client's HELLO with its token of at most `maximumToken` bytes, and returns how many bytes it has.
  package func writeHello(token: [UInt8], to base: UnsafeMutableRawPointer) -> Int {
    precondition(token.count <= Greeting.maximumToken, "a token of \(token.count) bytes")
    writeFields(to: base)
    let length = FrameLayout.padded(Greeting.frameCount + 2 + token.count)
    base.storeBytes(of: 0, toByteOffset: length - 8, as: UInt64.self)
    base.storeBytes(of: UInt16(token.count).littleEndian, toByteOffset: Greeting.frameCount, as: UInt16.self)
    token.withUnsafeBytes { (base + Greeting.frameCount + 2).copyMemory(from: $0.baseAddress!, byteCount: token.count) }
    FrameLayout.seal(base, length: length, .hello, id: 0, .none)
    return length
  }

  /// The token of a client's HELLO that was read; nil if there is none.
  package static func token(_ frame: FrameView) -> UnsafeRawBufferPointer? {
    guard frame.length > frameCount else { return nil }
    return UnsafeRawBufferPointer(start: frame.base + frameCount + 2, count: Int(frame.u16(frameCount)))
  }

  /// Writes a keyed HELLO of `keyedHelloCount` bytes and returns the handshake that begins with it.
  package func writeKeyedHello(to base: UnsafeMutableRawPointer) -> FrameHandshake {
    writeFields(to: base)
    nonce!.write(to: base + 104)
    FrameLayout.seal(base, length: Greeting.keyedHelloCount, .hello, id: 0, .none)
    return FrameHandshake(hello: base)
  }

  /// Writes a keyed WELCOME of `keyedWelcomeCount` bytes and adds it to the handshake.
  package func writeKeyedWelcome(
    to base: UnsafeMutableRawPointer, _ handshake: inout FrameHandshake, _ key: BeaconKey
  ) {
    writeFields(to: base)
    nonce!.write(to: base + 104)
    handshake.add(welcome: base)
    handshake.code(.welcome, key).write(to: base + 120)
    FrameLayout.seal(base, length: Greeting.keyedWelcomeCount, .welcome, id: 0, .none)
  }

  /// The code of a keyed WELCOME.
  package static func code(_ frame: FrameView) -> BeaconCode {
    BeaconCode(UnsafeRawBufferPointer(start: frame.base + 120, count: 16))
  }

  private func writeFields(to base: UnsafeMutableRawPointer) {
    func store<T: FixedWidthInteger & BitwiseCopyable>(_ value: T, at offset: Int) {
      base.storeBytes(of: value.littleEndian, toByteOffset: offset, as: T.self)
    }
    store(UInt64(0), at: 16)  // the id, which a handshake's codes cover
    store(Greeting.magic, at: 24)
    store(version, at: 28)
    store(UInt16(role.rawValue), at: 30)
    cluster.write(to: base + 32)
    sender.write(to: base + 48)
    receiver.write(to: base + 64)
    store(session, at: 80)
    store(frameLimit, at: 88)
    store(valueLimit, at: 92)
    store(keyLimit, at: 96)
    store(nameHash, at: 100)
  }

  /// Reads a whole HELLO or WELCOME, checksum included.
  package init(_ frame: FrameView) throws(CloseReason) {
    guard frame.isIntact(.none) else { throw .badChecksum }
    let keyed = frame.kind == .hello ? Greeting.keyedHelloCount : Greeting.keyedWelcomeCount
    let hasToken = frame.kind == .hello && frame.length > Greeting.frameCount && frame.isOfClient
    guard frame.length == Greeting.frameCount || hasToken || frame.length == keyed, frame.flags == 0, frame.count == 0,
      frame.id == 0, frame.u32(24) == Greeting.magic
    else { throw .malformed }
    if hasToken {
      let count = Int(frame.u16(Greeting.frameCount))
      guard count <= Greeting.maximumToken, frame.length == FrameLayout.padded(Greeting.frameCount + 2 + count) else {
        throw .malformed
      }
    } else if frame.length == keyed {
      nonce = UniqueID(frame.base + 104)
    }
    version = frame.u16(28)
    guard version > 0 else { throw .version }
    guard let role = FrameRole(rawValue: frame.base.load(fromByteOffset: 30, as: UInt8.self)) else { throw .role }
    self.role = role
    cluster = UniqueID(frame.base + 32)
    sender = UniqueID(frame.base + 48)
    receiver = UniqueID(frame.base + 64)
    session = frame.u64(80)
    frameLimit = frame.u32(88)
    valueLimit = frame.u32(92)
    keyLimit = frame.u32(96)
    nameHash = frame.u32(100)
    guard nameHash == 0 || frame.kind == .welcome && version >= Greeting.nameVersion else { throw .malformed }
    guard frame.base.load(fromByteOffset: 31, as: UInt8.self) == 0 else { throw .malformed }
  }

  /// Of a WELCOME: the binding of the frames that its sender sends.
  package var outgoing: FrameBinding {
    FrameBinding(cluster: cluster, source: sender, destination: receiver, session: session)
  }

  /// Of a WELCOME: the binding of the frames that its sender receives.
  package var incoming: FrameBinding {
    FrameBinding(cluster: cluster, source: receiver, destination: sender, session: session)
  }
}

extension FrameView {
  /// Of a greeting: whether its sender says that it is a client.
  fileprivate var isOfClient: Bool { base.load(fromByteOffset: 30, as: UInt8.self) == FrameRole.client.rawValue }
}
