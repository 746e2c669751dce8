public import Wire

/// What each client of frames does on a connection, whatever it wants with the answers: it greets the node, numbers its
/// REQUESTs, cuts received bytes into frames and checks these.
///
/// A frame that came as a whole is read where it lies. Only one that came in pieces is copied. The type is public since
/// the functions of others aren't inlined into other modules.
public struct FrameStream: Sendable {
  /// Bytes of the longest value that is taken from a node, and what is around it.
  private static var maximumValue: Int { 1 << 30 }
  /// Memory for pieces that is kept while there are none.
  private static var keptRoom: Int { 1 << 20 }

  /// What seeds the checksums of frames from the node and to it; known from WELCOME on.
  @usableFromInline var incoming = FrameBinding.none
  @usableFromInline var outgoing = FrameBinding.none
  /// The id of the next REQUEST.
  @usableFromInline var nextID: UInt64 = 1
  /// Bytes in `pieces` of a frame whose end hasn't come.
  @usableFromInline var held = 0
  /// How many of them can't be where the PONG begins; see `findPong`.
  private var searched = 0
  /// Bytes of a long value that are still to be left out.
  @usableFromInline var skipped = 0
  private var pieces: FramePieces?

  private let sender: UniqueID
  private let takesValues: Bool
  /// What the node has said of itself; nil before WELCOME.
  package private(set) var greeting: Greeting?
  /// Whether a PING has no PONG yet.
  package private(set) var isPinged = false

  /// - Parameters:
  ///   - sender: a random id of this client.
  ///   - takesValues: whether a long value is wanted, right behind its frame, or left out.
  package init(sender: UniqueID, takesValues: Bool) {
    self.sender = sender
    self.takesValues = takesValues
  }

  // MARK: - Sending

  /// Writes the HELLO that begins the connection, and returns its bytes: `Greeting.maximumHello` at most.
  ///
  /// - Parameter token: what the node may want to see, at most `Greeting.maximumToken` bytes; empty for none.
  package func hello(token: [UInt8], to base: UnsafeMutableRawPointer) -> Int {
    let hello = Greeting(
      version: Greeting.clientVersion, role: .client, cluster: .none, sender: sender, receiver: .none)
    guard token.isEmpty else { return hello.writeHello(token: token, to: base) }
    hello.write(.hello, to: base)
    return Greeting.frameCount
  }

  /// Completes a REQUEST, whose operations stand behind room for its head, and returns its id.
  ///
  /// - Parameter isLong: whether the value of its only operation follows the frame.
  @inlinable @inline(__always) @discardableResult
  package mutating func request(
    _ base: UnsafeMutableRawPointer, length: Int, isLong: Bool = false, count: Int
  ) -> UInt64 {
    let id = nextID
    nextID = id &+ 1
    FrameLayout.seal(base, length: length, .request, isLong: isLong, count: count, id: id, outgoing)
    return id
  }

  /// Writes a PING of `FrameLayout.headCount` bytes. Its PONG comes when the REQUESTs before it are executed.
  package mutating func ping(to base: UnsafeMutableRawPointer) {
    FrameLayout.seal(base, length: FrameLayout.headCount, .ping, id: 0, outgoing)
    isPinged = true
  }

  // MARK: - Receiving

  /// The next frame in `bytes` from `offset` on, which is then behind it; nil if the bytes end first.
  ///
  /// It is intact and may come at this point: WELCOME once and first, then REPLYs to REQUESTs that were numbered, ACK
  /// and PONG, and at any time a CLOSE, behind which nothing is to be read. It stays where it is until the next call.
  ///
  /// - Throws: `CloseReason` if the bytes are no such frame. The connection is of no more use.
  @inlinable @inline(__always)
  package mutating func next(
    _ bytes: UnsafeRawBufferPointer, _ offset: inout Int
  ) throws(CloseReason) -> FrameView? {
    let left = bytes.count &- offset
    guard left > 0 else {
      rest()
      return nil
    }
    let frame = FrameView(bytes.baseAddress.unsafelyUnwrapped + offset)
    guard held | skipped == 0, case .whole = FrameView.read(frame.base, left, limit: FrameLayout.maximumCount),
      !frame.isLong
    else { return try nextInPieces(bytes, &offset) }
    offset &+= frame.length
    try take(frame)
    return frame
  }

  /// The same of a frame that is cut in two or has a long value.
  @usableFromInline
  mutating func nextInPieces(
    _ bytes: UnsafeRawBufferPointer, _ offset: inout Int
  ) throws(CloseReason) -> FrameView? {
    let passed = min(skipped, bytes.count - offset)
    skipped -= passed
    offset += passed
    guard offset < bytes.count, let frame = try cut(bytes, &offset) else { return nil }
    if !takesValues { skipped = try valueCount(behind: frame) }
    try take(frame)
    return frame
  }

  /// Bytes received of a frame that is incomplete.
  var partialCount: Int { held }

  /// A whole frame that is in `bytes`, or ends there.
  private mutating func cut(_ bytes: UnsafeRawBufferPointer, _ offset: inout Int) throws(CloseReason) -> FrameView? {
    if held == 0 {
      let (frame, left) = (FrameView(bytes.baseAddress! + offset), bytes.count - offset)
      let count = try extent(of: frame, left)
      if count <= left {
        offset += count
        return frame
      }
    }
    // First its first eight bytes, which say how long it is.
    var count = held == 0 ? 8 : try extent(of: FrameView(pieces!.base), held)
    while held < count {
      let piece = UnsafeRawBufferPointer(rebasing: bytes[offset...].prefix(count - held))
      guard !piece.isEmpty else {
        if isPinged { try findPong() }
        return nil
      }
      hold(piece, of: count)
      offset += piece.count
      count = try extent(of: FrameView(pieces!.base), held)
    }
    (held, searched) = (0, 0)
    return FrameView(pieces!.base)
  }

  /// Finds out whether a frame isn't as long as it says: then it has taken in what followed, and so the PONG, which no
  /// frame contains. Its checksum would tell only after megabytes that may never come.
  private mutating func findPong() throws(CloseReason) {
    while searched + FrameLayout.headCount <= held {
      let frame = FrameView(pieces!.base + searched)
      if frame.length == FrameLayout.headCount, frame.kindByte == FrameKind.pong.rawValue, frame.isIntact(incoming) {
        throw .badChecksum
      }
      searched += 1
    }
  }

  /// Keeps the next piece of a frame that has at least `count` bytes.
  private mutating func hold(_ piece: UnsafeRawBufferPointer, of count: Int) {
    if pieces == nil || pieces!.count < count || !isKnownUniquelyReferenced(&pieces) {
      pieces = FramePieces(count: max(count, 4096), pieces, held)
    }
    (pieces!.base + held).copyMemory(from: piece.baseAddress!, byteCount: piece.count)
    held += piece.count
  }

  /// The bytes have ended. Room for a long value isn't kept.
  @usableFromInline
  mutating func rest() {
    if held == 0, let pieces, pieces.count > FrameStream.keptRoom { self.pieces = nil }
  }

  /// How many bytes a frame has with the value behind it that is wanted, as far as `count` of them tell: more than
  /// these unless it is whole.
  private func extent(of frame: FrameView, _ count: Int) throws(CloseReason) -> Int {
    switch FrameView.read(frame.base, count, limit: FrameLayout.maximumCount) {
    case .refused(let reason): throw reason
    case .incomplete: return count < 8 ? 8 : frame.length
    case .whole: return frame.length + (takesValues ? try valueCount(behind: frame) : 0)
    }
  }

  /// Bytes of the value that follows a whole frame.
  private func valueCount(behind frame: FrameView) throws(CloseReason) -> Int {
    guard frame.isLong else { return 0 }
    // Checked before megabytes are awaited that a damaged length promises.
    guard frame.isIntact(incoming) else { throw .badChecksum }
    let head = FrameLayout.headCount + ResultLayout.headCount
    guard frame.kind == .reply, frame.length >= head else { throw .malformed }
    let count = head + ResultView(frame.base + FrameLayout.headCount).length
    guard count >= frame.length else { throw .malformed }
    guard count <= FrameStream.maximumValue else { throw .tooLong }
    return count - frame.length
  }

  /// Checks a frame, and learns what it says about the connection.
  @inlinable @inline(__always)
  mutating func take(_ frame: FrameView) throws(CloseReason) {
    guard frame.isIntact(incoming) else { throw .badChecksum }
    // Before WELCOME there is no REQUEST.
    if frame.kind == .reply, frame.id &- 1 < nextID &- 1 { return }
    try takeOther(frame)
  }

  @usableFromInline
  mutating func takeOther(_ frame: FrameView) throws(CloseReason) {
    switch frame.kind {
    case .welcome where greeting == nil: try welcome(frame)
    case .close: if CloseFrame.read(frame) == nil { throw .malformed }
    case _ where greeting == nil: throw .noGreeting
    case .ack where frame.id < nextID: if AckFrame.operations(frame) == nil { throw .malformed }
    case .pong: isPinged = false
    case .reply, .ack: throw .outOfOrder
    default: throw .unknownKind
    }
  }

  private mutating func welcome(_ frame: FrameView) throws(CloseReason) {
    let greeting = try Greeting(frame)
    guard greeting.receiver == sender, greeting.version <= Greeting.clientVersion, greeting.frameLimit >= 4096 else {
      throw .malformed
    }
    incoming = greeting.outgoing
    outgoing = greeting.incoming
    self.greeting = greeting
  }
}

/// Memory for a frame that comes in pieces. Copies of a stream share it until one of them writes.
private final class FramePieces: @unchecked Sendable {
  let base: UnsafeMutableRawPointer
  let count: Int

  /// Begins with the first `held` bytes of `other`.
  init(count: Int, _ other: FramePieces?, _ held: Int) {
    self.count = count
    base = .allocate(byteCount: count, alignment: 16)
    if let other { base.copyMemory(from: other.base, byteCount: held) }
  }

  deinit { base.deallocate() }
}
