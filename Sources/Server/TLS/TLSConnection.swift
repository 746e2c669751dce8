import Basics
import Reactor
import TLS
import Wire

/// The state of a connection that `TLSTransport` manages.
final class TLSConnection {
  enum State {
    /// Accepted; waiting for its first bytes.
    case detecting
    /// An encrypted link whose TCP connection is not established yet.
    case connecting
    case handshaking
    case established
    /// A client without TLS. Events and effects pass through.
    case plainClient
    /// A link without TLS. Events and effects pass through until it is upgraded.
    case plainLink
    /// A plain link whose dialer has sent its upgrade marker. Input is still plain; output is held back.
    case upgrading
    /// A plain health check. Further input is discarded.
    case probe
    /// Sending an alert or a rejection, and then discarding input until the peer closes.
    case rejecting
    /// Failed or closed; nothing more is sent.
    case closed
  }

  enum Origin { case httpPort, peerPort, dialed }

  /// The gauge in which a connection is counted.
  enum Gauge { case encryptedClients, plainClients, encryptedLinks, plainLinks }

  var socket: SocketID
  let origin: Origin
  var state: State
  var gauge: Gauge?
  var session: TLSSession?
  var usesSharedKey = false
  /// The engine learns of an accepted connection only when its handshake is complete, or it turns out to be plain.
  var isKnownToEngine = false
  /// Whether the engine already uses the connection while its handshake runs.
  var isUpgrade = false
  var isBeyondLimit = false
  var address = PeerAddress.none
  /// When the current state times out, in monotonic nanoseconds.
  var deadline = UInt64.max

  /// Input that waits for detection or for the handshake.
  var backlog: [UInt8] = []
  var isQueued = false
  /// Whether receiving is paused because the backlog is full.
  var isPaused = false
  var hasReceivedEnd = false
  var hasReportedEnd = false
  /// The memory into which the engine wants the next plaintext.
  var loan: UnsafeMutableRawBufferPointer?

  /// Whether the transport has a send in progress, and whether it completes the engine's send.
  var isSending = false
  var completesEngineSend = false
  /// See `Effect.send`.
  var isEngineSendAwaited = false
  var wantsShutdown = false
  /// Plain bytes from the transport itself: a rejection, or an upgrade marker. Lent to the kernel while sending.
  private var plainOutput: UnsafeMutableRawBufferPointer?

  init(_ socket: SocketID, _ origin: Origin, _ state: State) {
    self.socket = socket
    self.origin = origin
    self.state = state
  }

  deinit { plainOutput?.deallocate() }

  var id: ConnectionID { ConnectionID(socket) }

  /// Sends bytes without encrypting them; at most once per connection.
  func sendPlain(_ bytes: [UInt8], _ loop: inout Loop) {
    precondition(plainOutput == nil, "a second plain send")
    let copy = UnsafeMutableRawBufferPointer.allocate(byteCount: bytes.count, alignment: 8)
    copy.copyBytes(from: bytes)
    plainOutput = copy
    isSending = true
    loop.send(socket, copy.baseAddress!, copy.count)
  }

  /// Sends the session's next chunk, unless a send is in progress. Shuts the socket down after the last, if requested.
  func flush(_ loop: inout Loop) throws(TLSError) {
    guard !isSending else { return }
    if let session {
      let hadPlaintext = session.hasPlaintext
      if let chunk = try session.nextChunk() {
        isSending = true
        completesEngineSend = hadPlaintext && !session.hasPlaintext
        loop.send(socket, chunk.baseAddress!, chunk.count, isAwaited: !completesEngineSend || isEngineSendAwaited)
        return
      }
    }
    guard wantsShutdown else { return }
    wantsShutdown = false
    loop.shutdownWrite(socket)
  }
}

/// Memory for the plaintext of one turn, which the engine reads in place until the turn ends.
struct PlaintextArena: ~Copyable {
  private var blocks: [UnsafeMutableRawBufferPointer] = []
  /// The block in use, and its used bytes.
  private var current = 0
  private var used = 0

  private static var blockBytes: Int { 256 << 10 }
  /// Blocks that are kept between turns. The loop's receive buffers bound the number within a turn.
  private static var retainedBlocks: Int { 4 }

  deinit { for block in blocks { block.deallocate() } }

  /// Returns free space for at least one whole TLS record.
  mutating func reserve() -> UnsafeMutableRawBufferPointer {
    if Self.blockBytes - used < 2 * TLSSession.recordBytes { (current, used) = (current + 1, 0) }
    if current == blocks.count { blocks.append(.allocate(byteCount: Self.blockBytes, alignment: 16)) }
    return UnsafeMutableRawBufferPointer(rebasing: blocks[current][used...])
  }

  /// Marks the start of the reserved space as used.
  mutating func commit(_ count: Int) { used += (count + 15) & ~15 }

  /// Invalidates all plaintext.
  mutating func reset() {
    (current, used) = (0, 0)
    while blocks.count > Self.retainedBlocks { blocks.removeLast().deallocate() }
  }
}
