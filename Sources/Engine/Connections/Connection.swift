import Basics
import ServerWire
import Wire

/// Which protocol a connection speaks.
enum ClientProtocol: Equatable {
  case http
  /// The connection owns the state.
  case frames(UnsafeMutablePointer<PeerState>)
}

/// One connection of a core, in a flat table indexed by `ConnectionID.index`.
///
/// Input is parsed where the reactor received it; only what is incomplete at the end of a turn is copied to `input`.
/// Output goes to chunks. A connection is `open`, then perhaps `draining` (its last answer is sent, the client may
/// still be sending, RFC 9112 section 9.6), then `closing` until the reactor has nothing of it in flight.
package struct Connection {
  /// The phases of a connection.
  package enum State: UInt8 { case free, open, draining, closing }

  /// What the connection waits for from its client; chooses the time-out.
  enum Phase: UInt8 { case idle, head, body }

  /// Whether it may move to another core; see `Connections.suspend`.
  enum Mobility: UInt8 {
    case free
    /// It has moved to a shard, and leaves again before a heavy request.
    case visiting
    case recalled
    /// It could not leave, since responses were pending. It tries again when there are none.
    case detained
    case pinned
  }

  /// Identifies it to the event loop.
  package var id: ConnectionID
  package var state: State
  var phase: Phase = .idle
  var mobility: Mobility = .free
  /// No further request is taken: after `Connection: close` or an error.
  package var isLast = false
  /// The client sends no more; what it asked for is still answered.
  var hasEnded = false
  /// The client has closed the connection or its sending half, though not all its input may have been read.
  package var hasHungUp = false
  /// Whether its client may not read a late response.
  package var isClosing: Bool { hasHungUp || hasEnded || state != .open }
  var isPaused = false
  /// Has output to flush at the end of this turn.
  var isDirty = false
  /// Where the templates of its last plain GET and PUT are, and how many heads since then fitted none.
  var getTemplate: UInt8 = 0
  var putTemplate: UInt8 = 0
  var templateMisses: UInt8 = 0
  /// Where that of its last plain append is.
  var appendTemplate: UInt8 = 0
  /// Among the core's `borrowers`.
  var isBorrower = false
  /// The value being received, or the one before, was lent for already.
  var wasLent = false
  /// Parsing stopped with complete requests perhaps still in `input`.
  var isBlocked = false
  /// It stays blocked until `CoreLedger`, `PipelineQueue` or a task resumes it.
  var isQueued: Bool = false
  /// Its last input was much work, so the next does not start in a turn whose budget is spent.
  package var isBulk: Bool = false
  /// Whether its last slice left many operations pending; see `BurstLimit`.
  var isBursty: Bool = false
  /// The scope of its pending HTTP requests that span partitions. It is stale once `output` has no gaps.
  var barrier: RequestScope?
  /// Monotonic milliseconds: the last byte received or taken by the client, and the start of the current phase.
  var activity: UInt64
  var pendingWrites: PendingWrites = PendingWrites()
  /// The stream that it carries, by the id of its task; 0 for none.
  package var stream: UInt32 = 0
  /// Its last request is of a page of another origin that may see the answer.
  package var isShared = false
  /// Its stream has nothing to say: nobody waits for the end of a send.
  package var isResting = false
  /// Its client uses TLS.
  var isEncrypted = false
  /// Operations of its batches that other cores or nodes are to answer.
  package var elements: UInt32 = 0
  var phaseStart: UInt64
  /// Monotonic milliseconds: when the send in flight was handed over.
  var sendStart: UInt64 = 0
  /// Whether its end is reported as soon as it comes; see `Effect.send`.
  var isSendAwaited = false
  /// What is queued for sending.
  package var output = Output()
  var input = ByteQueue()
  /// Its part of `Connections.inputBytes`.
  var countedInput: Int = 0
  var client = ClientProtocol.http
  /// What its client may do, once it has shown a token; owned.
  package var credential: UnsafeMutablePointer<Credential>?
  /// The request whose body is being received.
  var body: UnsafeMutablePointer<BodyState>?
  /// Where the reactor was asked to put the next bytes: memory of a staged value, lent until bytes came.
  var lent: UnsafeMutableRawPointer?
  /// That staged value, if it was given up meanwhile.
  var orphan: UnsafeMutablePointer<StagedValue>?
  /// When it was accepted (monotonic milliseconds).
  var openedAt: UInt64
  /// The address of its client.
  package var address = PeerAddress.none

  /// The state of the frame protocol; nil for HTTP.
  @inline(__always) var peer: UnsafeMutablePointer<PeerState>? {
    switch client {
    case .http: nil
    case .frames(let peer): peer
    }
  }

  /// Bytes that are reserved for the body or frame that is being received.
  var grantedBytes: Int {
    if let body { return body.pointee.reservation.granted }
    if let long = peer?.pointee.long { return long.pointee.reservation.granted }
    return peer?.pointee.reservation.granted ?? 0
  }

  /// False for a client whose heads keep changing, unless one has just become a template; see `Core.learn`.
  @inline(__always) var mayMatchTemplate: Bool { templateMisses < 8 || templateMisses & (templateMisses &- 1) == 0 }

  /// A slot without a tenant.
  static var free: Connection {
    var connection = Connection(id: ConnectionID(index: 0, generation: 0), now: 0)
    connection.state = .free
    return connection
  }

  /// Makes an accepted connection speak frames, starting with HELLO.
  package mutating func acceptFrames(isOnHTTPPort: Bool = false) {
    let peer: UnsafeMutablePointer<PeerState> = .allocate(capacity: 1)
    peer.initialize(to: PeerState())
    (peer.pointee.isAccepted, peer.pointee.isOnHTTPPort) = (true, isOnHTTPPort)
    client = .frames(peer)
    forgetCredential()
  }

  /// What its client has shown is good no more.
  mutating func forgetCredential() {
    credential?.free()
    credential = nil
  }

  init(id: ConnectionID, now: UInt64) {
    self.id = id
    state = .open
    activity = now
    phaseStart = now
    openedAt = now
  }
}

/// Received bytes that can't be parsed yet: a growable buffer whose consumed front is given up lazily.
struct ByteQueue {
  private var base: UnsafeMutableRawPointer?
  private(set) var capacity = 0
  private(set) var count = 0

  /// The bytes, valid until the next append or removal.
  var bytes: UnsafeRawPointer? { UnsafeRawPointer(base) }

  @inline(__always) var isEmpty: Bool { count == 0 }
  /// The unused capacity that may be resident. Pages of a large buffer that were never written are not.
  var slack: Int { min(capacity - count, 256 << 10) }

  mutating func append(_ bytes: UnsafeRawPointer, _ added: Int) {
    if count + added > capacity { reserve(count + added) }
    (base! + count).copyMemory(from: bytes, byteCount: added)
    count += added
  }

  /// Drops the first `removed` bytes and frees the buffer when nothing is left.
  mutating func removeFirst(_ removed: Int) {
    precondition(removed <= count, "removing more than is there")
    count -= removed
    if count == 0 {
      removeAll()
    } else if removed > 0 {
      base!.copyMemory(from: base! + removed, byteCount: count)
    }
  }

  /// Takes over an allocated buffer to grow into; only an empty queue that has none does.
  mutating func adopt(_ buffer: UnsafeMutableRawPointer, capacity wanted: Int) {
    precondition(base == nil && count == 0, "a queue has one buffer")
    base = buffer
    capacity = wanted
  }

  /// Drops all bytes and hands the buffer over if it is one of `wanted` bytes; frees any other.
  mutating func release(capacity wanted: Int) -> UnsafeMutableRawPointer? {
    guard capacity == wanted, let buffer = base else {
      removeAll()
      return nil
    }
    base = nil
    capacity = 0
    count = 0
    return buffer
  }

  mutating func removeAll() {
    base?.deallocate()
    base = nil
    capacity = 0
    count = 0
  }

  /// Allocates no more than so many bytes, unless it has a buffer.
  mutating func reserve(exactly wanted: Int) {
    if base == nil { adopt(.allocate(byteCount: wanted, alignment: 16), capacity: wanted) }
  }

  private mutating func reserve(_ wanted: Int) {
    // A large queue often gets a megabyte in one turn. Pages that it never reaches cost nothing.
    let larger = max(wanted > 256 << 10 ? 1792 << 10 : 2048, wanted + wanted / 2)
    let fresh = UnsafeMutableRawPointer.allocate(byteCount: larger, alignment: 16)
    if let base {
      fresh.copyMemory(from: base, byteCount: count)
      base.deallocate()
    }
    base = fresh
    capacity = larger
  }
}

/// A request whose head is complete and whose body isn't: a copy of the head, and where the body goes.
struct BodyState: ~Copyable {
  var head: RequestHead
  /// A copy of the head's bytes; `head` is relative to it.
  var headBytes: UnsafeMutableRawPointer
  /// The extent of the log that a value is received into.
  var staged: StagedValue?
  /// Other bodies (patches, batches, settings, small values) wait in memory of their own.
  var collected = ByteQueue()
  /// Bytes the body may have in all.
  var limit: BodyLimit
  /// Bytes still to come; for chunked bodies the decoder knows.
  var remaining: Int
  var decoder = ChunkedDecoder()
  var received = 0
  /// For `collected`, in `BufferPool.bodies` or `batchBodies`.
  var reservation: Reservation = Reservation()
  var isComplete = false
  /// Monotonic nanoseconds when the head came.
  var started: UInt64
  /// The `timeout` of a put in milliseconds; 0 if it has none.
  var timeout: UInt32 = 0
  /// Its part of the pages that `UploadLine` counts for chunked uploads.
  var countedPages: Int = 0
}

/// How many bytes a body may have.
struct BodyLimit {
  var bytes: Int
  /// What the limit is called where it can be changed; empty where it can't.
  var name: StaticString
  /// What to do instead, behind a space; empty if there is nothing.
  var advice: StaticString = ""
}
