import Basics
import ServerWire
import Topology
import Wire

/// What a connection of the `--peer` port has beside what every connection has.
///
/// A REQUEST's operations are executed here or sent to the cores that own their keys; the answers of those come in any
/// order. `pending` has the requests, oldest first, that wait for other cores, so that it is known up to which id
/// everything has been applied.
struct PeerState: ~Copyable {
  /// What the checksums of received and of sent frames are seeded with; `.none` until both sides have greeted.
  var incoming = FrameBinding.none
  var outgoing = FrameBinding.none
  var isGreeted = false
  /// The link that uses this connection; -1 for none.
  var link = -1
  /// The other side opened it.
  var isAccepted = false
  /// Whether it was upgraded from HTTP, which only clients may do.
  var isOnHTTPPort: Bool = false
  /// A link of this node has used it all the same.
  var wasShared = false
  /// This node has dialed the connection, and it is not established yet, so nothing can be sent.
  var isConnecting: Bool = false
  /// The other side is a node: what it relays is executed here or nowhere.
  var isNode = false
  /// Whether anything but PING and PONG was sent since the last PING.
  var hasSent = false
  /// Bytes from a node that have not been counted as progress yet.
  var uncountedBytes = 0
  /// While a frame from a node takes long to arrive: when to tell the sender next (monotonic milliseconds); else 0.
  var keepAliveAt: UInt64 = 0
  var flow = LinkFlow()
  /// Bytes since the last update of its link's `LinkRate`.
  var traffic: (sent: Int, received: Int) = (0, 0)
  /// The other node has sent its last plain frame: a PONG with `upgradeMarkerID`. TLS follows.
  var hasUpgradeMarker = false
  static var upgradeMarkerID: UInt64 { .max }
  /// A bit for each operation that the other side may do, whatever its map; see `Core.check`.
  var permitted = UInt64.max
  /// Which node, if it is one.
  var node = NodeID.none
  /// The numbers that it gave the connection, and that this node did.
  var session: UInt64 = 0
  var ownSession: UInt64 = 0
  /// The version of frames that both sides speak; see `Greeting.version(level:)`.
  var version = Greeting.currentVersion
  /// Bytes of the longest frame that it takes.
  var frameLimit = 0
  /// Its slot among the members, where that was looked up.
  var slot = MemberSlot.max
  /// The keyed handshake, until both sides have proved that they know the key.
  var handshake: FrameHandshake?
  /// The last request all of whose operations were taken, and how many operations that makes in all.
  var lastID: UInt64 = 0
  var operations: UInt64 = 0
  /// Of a request that had to stop in the middle because of a bound: where it goes on, in bytes from the frame's start,
  /// and the index of that operation. 0 while no request is unfinished.
  var resumeOffset = 0
  var resumeIndex = 0
  /// Whether the unfinished request has operations that ask for an ACK.
  var hasAck = false
  /// The last request that has such operations, and the id of the last ACK.
  var wantedAck: UInt64 = 0
  var sentAck: UInt64 = 0
  var isAckDue = false
  var pending = PendingRequests()
  var tracked = TrackedOperation()
  /// Why the connection ends, while answers of other cores are still to come.
  var farewell: CloseReason?
  /// The value that is being received behind its frame.
  var long: UnsafeMutablePointer<LongValue>?
  /// The record whose value is being received behind its frame.
  var record: UnsafeMutablePointer<LongRecord>?
  /// Bytes of a value that the current CHUNK still has; 0 between chunks. Then the interleaved value is paused.
  var chunkRemaining = 0
  var pausedLong: UnsafeMutablePointer<LongValue>?
  var pausedRecord: UnsafeMutablePointer<LongRecord>?
  var interleaver = Interleaver()
  /// The chunk whose tail is a page that results are being added to, that page, and how many bytes it has. Only while
  /// the chunk is the output's last and still has that tail.
  var pageChunk: UnsafeMutablePointer<Chunk>?
  var page: UnsafeMutableRawPointer?
  static var pageCount: Int { ReplicationPeer.frameCount }
  /// For its incomplete frame, in `BufferPool.frames`.
  var reservation: Reservation = Reservation()
  var window = FrameWindow()

  /// Whether the connection is between two nodes.
  @inline(__always) var isOfNode: Bool { link >= 0 || isNode }
  /// A value is being received behind a frame of the other side's.
  var isInValue: Bool { long != nil || record != nil }

  /// How many of the next `count` bytes may belong to the value that is being received.
  func valueBytes(of count: Int) -> Int { chunkRemaining > 0 ? min(count, chunkRemaining) : count }

  /// Whether a REQUEST's id is in sequence. An interleaved request is overtaken by later ones.
  @inline(__always) func isInSequence(_ id: UInt64) -> Bool {
    id == lastID &+ 1 || isNode && version >= Interleaver.version && (id > lastID || chunkRemaining > 0)
  }

  /// Everything up to this request has been applied, and how many operations that is.
  var applied: (id: UInt64, operations: UInt64) {
    if let first = pending.first { return (first.id - 1, first.operationsBefore) }
    return (lastID, operations)
  }
}

/// A request some of whose operations other cores execute.
struct PendingRequest {
  var id: UInt64
  /// Operations of the requests before it.
  var operationsBefore: UInt64
  /// Operations that have not come back.
  var remaining: Int
  /// How many of them are writes.
  var writes = 0
  /// Monotonic nanoseconds when the first of them was sent.
  var started: UInt64
}

/// The requests of a connection that wait for other cores, in the order of their ids. Bounded by
/// `Limits.pendingOperations`.
struct PendingRequests {
  private var items: [PendingRequest] = []
  private var head = 0
  /// The number of the item at `head`; numbers go up from 1 and name an item in mail.
  private var firstNumber: UInt64 = 1
  /// No request before the one of this number has unanswered writes.
  private var firstWriter: UInt64 = 1

  var isEmpty: Bool { head == items.count }
  var first: PendingRequest? { head < items.count ? items[head] : nil }

  /// Notes one more operation of the request, which is the newest, and returns the request's number.
  mutating func add(_ id: UInt64, isWrite: Bool, operationsBefore: UInt64, now: UInt64) -> UInt64 {
    if head < items.count, items[items.count - 1].id == id {
      items[items.count - 1].remaining += 1
    } else {
      items.append(
        PendingRequest(id: id, operationsBefore: operationsBefore, remaining: 1, started: now))
    }
    if isWrite { items[items.count - 1].writes &+= 1 }
    return firstNumber + UInt64(items.count - 1 - head)
  }

  /// The numbers from the oldest request with an unanswered write to the newest request; nil without such a write.
  mutating func writingRequests() -> ClosedRange<UInt64>? {
    guard !isEmpty else { return nil }
    // The newest request may get more operations, so the cursor does not pass it.
    let newest = firstNumber + UInt64(items.count - 1 - head)
    firstWriter = max(firstWriter, firstNumber)
    while firstWriter < newest, self[firstWriter].writes == 0 { firstWriter += 1 }
    return self[firstWriter].writes > 0 ? firstWriter...newest : nil
  }

  /// The request of this number, which must wait still.
  subscript(number: UInt64) -> PendingRequest { items[head + Int(number - firstNumber)] }

  /// An operation of the request came back; whether the oldest requests are complete by that.
  mutating func finish(_ number: UInt64, isWrite: Bool) -> Bool {
    let index = head + Int(number - firstNumber)
    precondition(items[index].remaining > 0, "an answer too many")
    items[index].remaining -= 1
    if isWrite { items[index].writes &-= 1 }
    guard index == head, items[head].remaining == 0 else { return false }
    while head < items.count, items[head].remaining == 0 {
      head += 1
      firstNumber += 1
    }
    if head == items.count {
      items.removeAll(keepingCapacity: items.capacity < 1024)
      head = 0
    } else if head > 512 {
      items.removeFirst(head)
      head = 0
    }
    return true
  }
}

/// A put whose value follows its frame: a copy of the frame, and where the value goes.
struct LongValue: ~Copyable {
  /// A copy of the frame; it ends where the value starts.
  var frame: UnsafeMutableRawPointer
  /// The extent that the value is received into; nil when it is only skipped, because `problem` says why.
  var staged: StagedValue?
  /// A value that isn't stored as it is waits in a block of its own, `filled` bytes so far.
  var collected: UnsafeMutableRawBufferPointer?
  var filled = 0
  var problem: Problem?
  var remaining: Int
  /// Monotonic nanoseconds when the frame came.
  var started: UInt64
  var reservation: Reservation = Reservation()
}

/// A record that is being received: its frame is there, its value follows and goes where it will stay.
struct LongRecord {
  /// The frame, copied; its only section has the record but for the value.
  let frame: UnsafeMutableRawPointer
  let slot: MemberSlot
  /// Where the value goes; nil to let it go by.
  var staged: StagedValue?
  var remaining: Int
  /// Bytes that are counted in `ReplicationState.longRecordBytes`.
  var counted = 0

  var section: SectionView { SectionView(checked: frame + FrameLayout.headCount) }
}
