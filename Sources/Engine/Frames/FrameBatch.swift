import Wire

/// An operation of a frame in the batch: who asked, and how to answer. The operation lies beside it.
struct FrameEntry {
  var connection: UnsafeMutablePointer<Connection>
  /// The request, and the operation's place in it.
  var id: UInt64
  var index: UInt16
  var answer: AnswerLevel
  /// The core that owns the key's partition.
  var core: Int32
  /// Operations of the requests before this one.
  var operationsBefore: UInt64
}

/// How to answer an operation that another core executes: what a mail's 32 bits say beside the request's number.
struct FrameTarget {
  var index: UInt16
  var answer: AnswerLevel
  var kind: OperationKind
  /// See `BatchEntry.isLongPoll`.
  var isLongPoll: Bool
}

extension FrameTarget {
  init(packed: UInt32) {
    index = UInt16(truncatingIfNeeded: packed)
    answer = AnswerLevel(rawValue: UInt8(truncatingIfNeeded: packed >> 16) & 0x7F)!
    isLongPoll = packed >> 23 & 1 == 1
    kind = OperationKind(rawValue: UInt8(truncatingIfNeeded: packed >> 24))!
  }

  var packed: UInt32 {
    UInt32(index) | UInt32(answer.rawValue) << 16 | (isLongPoll ? 1 << 23 : 0) | UInt32(kind.rawValue) << 24
  }
}

/// What a core needs for frames: the batch of operations, and the REPLY that is being written.
struct FrameBatch: ~Copyable {
  let operations: UnsafeMutablePointer<Operation>
  let entries: UnsafeMutablePointer<FrameEntry>
  var count = 0
  /// As `Core.fetches`.
  let fetches: UnsafeMutablePointer<Fetch>
  /// The options of an operation that names none. They are copied, which takes less than to make them.
  let noOptions: UnsafeMutablePointer<OperationOptions>
  /// The REPLY being written behind the bytes of a connection's last chunk, or behind those of the chunk's tail; it
  /// belongs to the connection only when it is sealed. Nothing else may be written to the connection before.
  var reply: UnsafeMutablePointer<Connection>?
  var replyChunk: UnsafeMutablePointer<Chunk>?
  /// Where it starts, the room there is, and the bytes it has.
  var replyBase: UnsafeMutableRawPointer?
  var replyRoom = 0
  var replyID: UInt64 = 0
  var replyCount = 0
  var replyEnd = 0
  /// Connections that get an ACK when the turn ends.
  var ackDue: [UInt32] = []
  /// Those that other nodes have opened; more than these aren't looked for later.
  var fromNodes: [ConnectionID] = []
  static var mostFromNodes: Int { 1024 }
  /// Connections greeted so far.
  var greeted: UInt64 = 0
  /// Nonces drawn so far.
  var nonces: UInt64 = 0
  /// Buffers for frames that arrive in parts, each of `blockCount` bytes: a few are kept, since the system would hand
  /// out fresh pages for each frame.
  private var blocks: [UnsafeMutableRawPointer] = []
  let blockCount: Int
  private static var keptBlocks: Int { 16 }
  /// - Parameter frame: bytes of the longest frame.
  init(frame: Int) {
    // What is kept when a connection stops in the middle of a frame may be that and one receive more.
    blockCount = frame + (32 << 10)
    operations = .allocate(capacity: RequestBatch.capacity)
    entries = .allocate(capacity: RequestBatch.capacity)
    fetches = Fetch.allocate(batch: RequestBatch.capacity)
    noOptions = .allocate(capacity: 1)
    noOptions.initialize(to: OperationOptions())
  }

  deinit {
    operations.deallocate()
    entries.deallocate()
    Fetch.deallocate(fetches)
    noOptions.deallocate()
    for block in blocks { block.deallocate() }
  }

  /// Gives an empty queue a buffer for a whole frame.
  mutating func giveBlock(_ input: inout ByteQueue) {
    let block = blocks.popLast() ?? UnsafeMutableRawPointer.allocate(byteCount: blockCount, alignment: 64)
    input.adopt(block, capacity: blockCount)
  }

  /// Empties a queue and takes its buffer back.
  mutating func reuseBlock(_ input: inout ByteQueue) {
    guard let block = input.release(capacity: blockCount) else { return }
    if blocks.count < Self.keptBlocks { blocks.append(block) } else { block.deallocate() }
  }

  /// Whether there is something to run or to seal.
  @inline(__always) var isBusy: Bool { count > 0 || reply != nil }

  /// An ACK may be due when the turn ends.
  @inline(__always)
  mutating func scheduleAck(
    _ connection: UnsafeMutablePointer<Connection>, _ peer: UnsafeMutablePointer<PeerState>
  ) {
    guard !peer.pointee.isAckDue, peer.pointee.wantedAck > peer.pointee.sentAck else { return }
    peer.pointee.isAckDue = true
    ackDue.append(connection.pointee.id.index)
  }
}
