import Basics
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

/// What a core needs for frames: the batch of operations.
struct FrameBatch: ~Copyable {
  let operations: UnsafeMutablePointer<Operation>
  let entries: UnsafeMutablePointer<FrameEntry>
  var count = 0
  /// As `Core.fetches`.
  let fetches: UnsafeMutablePointer<Fetch>
  /// The options of an operation that names none. They are copied, which takes less than to make them.
  let noOptions: UnsafeMutablePointer<OperationOptions>
  /// Those that other nodes have opened; more than these aren't looked for later.
  var fromNodes: [ConnectionID] = []
  static var mostFromNodes: Int { 1024 }
  /// Bytes of long replicated records that are being received.
  var longRecordBytes = 0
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
    let block = blocks.popLast() ?? UnsafeMutableRawPointer.allocate(byteCount: blockCount, alignment: 16)
    input.adopt(block, capacity: blockCount)
  }

  /// Empties a queue and takes its buffer back.
  mutating func reuseBlock(_ input: inout ByteQueue) {
    guard let block = input.release(capacity: blockCount) else { return }
    if blocks.count < Self.keptBlocks { blocks.append(block) } else { block.deallocate() }
  }
}
