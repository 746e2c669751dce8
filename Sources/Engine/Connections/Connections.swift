import Basics

/// A core's sockets: their state, ordered output, back-pressure and timeouts. Independent of any protocol.
package struct Connections: ~Copyable {
  private let anchor = Anchor()
  let slots: UnsafeMutablePointer<Connection>
  let capacity: Int
  /// Slots below this are initialised; those above have never been used.
  private(set) var high = 0
  /// Connections that were opened and not yet closed.
  private(set) var open = 0
  /// Access control for the clients.
  package var access = AccessState(AccessTable())
  /// Memory for output.
  var chunks = ChunkPool()
  /// Connections with output to flush when the turn ends.
  var dirty: [UInt32] = []
  /// Connections that are receiving a body, whose next bytes may go directly into the staged value.
  var borrowers: [UInt32] = []
  /// Connections that stopped parsing because of back-pressure and can now resume.
  var blocked: [UInt32] = []
  /// Streams that wait for their turn to be closed, since thousands may end at once.
  var closing: ArraySlice<ConnectionID> = []
  /// How many streams have ended in this turn.
  var endedStreams: Int = 0
  /// Clients that wait for their turn to be parsed, and to be flushed.
  var parked: ParkedConnections = ParkedConnections()
  var largeSends: ArraySlice<ConnectionID> = []
  /// Whether any of these may be in use.
  var hasTurnsDue: Bool = false
  var uploads: UploadLine = UploadLine()
  /// What pipelines and batches may have in flight.
  package var bursts: BurstLimit = BurstLimit()
  /// The rates at which clients send idempotency keys.
  package var keyRates: KeyRateMeter = KeyRateMeter()
  /// When connections are next checked for timeouts (monotonic milliseconds).
  var nextSweep = UInt64.max
  /// Bytes of jobs and queued operations, as of the last turn.
  var queuedBytes: Int = 0
  /// This core's part of `MemoryUsage.unstored`.
  var unstoredBytes: Int = 0
  /// Bytes of unparsed input.
  var inputBytes: Int = 0
  /// The core's access to the node's `MemoryLedger`.
  package var memory: CoreLedger
  /// Back-pressure for the accounts of mail and output.
  var windows: FrameWindows = FrameWindows()
  var pipelines: PipelineQueue = PipelineQueue()
  /// Bounds the unparsed input of blocked connections.
  package var throttle: InputThrottle = InputThrottle()
  /// Large responses and values that several connections send.
  package var shared = SharedBuffers()
  var hangUps = HangUps()
  /// Suspended connections that the owner must move to a core without partitions. It empties the list in each turn.
  package var recalled: [ConnectionID] = []
  /// Set by the owner during a shutdown for as long as more connections may be opened. The listeners count as one
  /// open connection meanwhile, so that the core keeps its links for the clients that they will bring.
  package var isAccepting = false {
    didSet { if isAccepting != oldValue { open += isAccepting ? 1 : -1 } }
  }
  /// Link frames that output no longer references. The core releases each one.
  var releasedFrames = EventQueue<UnsafeMutablePointer<LinkFrame>>()

  init(capacity: Int, memory: CoreLedger = CoreLedger(BudgetPlan(memory: 0, CoreLayout(cores: 1)))) {
    self.memory = memory
    self.capacity = capacity
    slots = .allocate(capacity: capacity)
    updatePipelines()
  }

  deinit {
    for position in 0..<high {
      slots[position].input.removeAll()
      slots[position].forgetCredential()
      guard let peer = slots[position].peer else { continue }
      peer.deinitialize(count: 1)
      peer.deallocate()
    }
    slots.deallocate()
  }

  /// When the requests that wait for memory need a turn (monotonic nanoseconds).
  @inline(__always) var queueDeadline: UInt64 { min(memory.deadline, pipelines.deadline, uploads.deadline) }

  /// When any connection next needs a turn (monotonic nanoseconds).
  var deadline: UInt64 {
    !blocked.isEmpty || hasTurnsDue ? 0 : min(queueDeadline, nextSweep == .max ? .max : nextSweep * 1_000_000)
  }

  /// Describes a violated invariant; nil if all hold.
  func checkInvariants() -> String? {
    let used = (0..<high).count { slots[$0].state != .free }
    if used != open { return "\(used) connections are in use and \(open) counted" }
    for index in dirty + borrowers + blocked where Int(index) >= high { return "connection \(index) was never used" }
    return nil
  }

  /// Flushes this connection before the others, if it was the last to be marked dirty.
  package mutating func flushFirst(_ id: ConnectionID) {
    if let last = dirty.last, last == id.index { dirty.swapAt(0, dirty.count - 1) }
  }

  /// Initializes the slot of a new connection.
  mutating func occupy(_ id: ConnectionID, now: UInt64) -> UnsafeMutablePointer<Connection> {
    precondition(Int(id.index) < capacity, "connection index \(id.index) beyond the table")
    while high <= Int(id.index) {
      (slots + high).initialize(to: .free)
      high += 1
    }
    let connection = slots + Int(id.index)
    connection.initialize(to: Connection(id: id, now: now))
    open += 1
    return connection
  }

  /// Frees the slot of a closed connection.
  mutating func release(_ connection: UnsafeMutablePointer<Connection>) {
    discardInput(connection)
    connection.pointee.forgetCredential()
    connection.pointee.state = .free
    open -= 1
  }

  /// The connection with this id; nil if it has closed.
  @inline(__always)
  package func find(_ id: ConnectionID) -> UnsafeMutablePointer<Connection>? {
    guard Int(id.index) < high else { return nil }
    let connection = slots + Int(id.index)
    return connection.pointee.id == id && connection.pointee.state != .free ? connection : nil
  }

  // MARK: Output and scheduling

  /// Schedules a flush of the connection at the end of the turn.
  @inline(__always)
  package mutating func markDirty(_ connection: UnsafeMutablePointer<Connection>) {
    if !connection.pointee.isDirty {
      connection.pointee.isDirty = true
      dirty.append(connection.pointee.id.index)
    }
  }

  /// Returns a chunk at the end of the output with at least `count` free bytes. `count` must fit in a chunk.
  @inline(__always)
  mutating func reserve(_ connection: UnsafeMutablePointer<Connection>, _ count: Int) -> UnsafeMutablePointer<Chunk> {
    if let last = connection.pointee.output.last, !last.pointee.isGap, last.pointee.tail == nil, last.room >= count {
      return last
    }
    let chunk = chunks.take()
    connection.pointee.output.append(chunk)
    return chunk
  }

  /// Records that `count` bytes were appended to the chunk.
  @inline(__always)
  mutating func advance(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ count: Int
  ) {
    chunk.pointee.count &+= Int32(truncatingIfNeeded: count)
    connection.pointee.output.unsent &+= count
    markDirty(connection)
  }

  /// Copies bytes to the end of the output. They may span chunks.
  package mutating func write(_ bytes: RawSpan, to connection: UnsafeMutablePointer<Connection>) {
    var offset = 0
    while offset < bytes.byteCount {
      let chunk = reserve(connection, min(bytes.byteCount - offset, 64))
      let count = min(bytes.byteCount - offset, chunk.room)
      bytes.withUnsafeBytes { chunk.end.copyMemory(from: $0.baseAddress! + offset, byteCount: count) }
      advance(connection, chunk, count)
      offset += count
    }
  }

  /// Attaches bytes to the end of a chunk without copying them. The chunk takes over the pin.
  func setTail(
    _ chunk: UnsafeMutablePointer<Chunk>, _ bytes: UnsafeRawBufferPointer, _ pin: Pin,
    _ connection: UnsafeMutablePointer<Connection>
  ) {
    precondition(chunk.pointee.tail == nil, "a chunk has one tail")
    chunk.pointee.tail = bytes.baseAddress
    chunk.pointee.tailCount = bytes.count
    chunk.pointee.pin = pin
    connection.pointee.output.unsent += bytes.count
  }

  /// Reserves the position of a later response. Nothing after it is sent until `Output.close`.
  @inline(__always)
  mutating func openGap(_ connection: UnsafeMutablePointer<Connection>) -> UnsafeMutablePointer<Chunk> {
    let gap = chunks.take()
    gap.pointee.isGap = true
    connection.pointee.output.append(gap)
    connection.pointee.output.gaps += 1
    return gap
  }

  /// Coalesces chunks that fit in one page, so that responses written into separate gaps go out in one send.
  @inline(__always)
  mutating func mergeChunks(
    _ connection: UnsafeMutablePointer<Connection>, _ first: UnsafeMutablePointer<Chunk>
  ) {
    while first.pointee.tail == nil, let next = first.pointee.next, !next.pointee.isGap,
      first.room >= Int(next.pointee.count)
    {
      (first.bytes + Int(first.pointee.count)).copyMemory(from: next.bytes, byteCount: Int(next.pointee.count))
      first.pointee.count &+= next.pointee.count
      first.pointee.tail = next.pointee.tail
      first.pointee.tailCount = next.pointee.tailCount
      first.pointee.pin = next.pointee.pin
      first.pointee.frame = next.pointee.frame
      first.pointee.next = next.pointee.next
      if connection.pointee.output.last == next { connection.pointee.output.last = first }
      chunks.give(next)
    }
  }

  /// Schedules a timeout check no later than `time` (monotonic milliseconds).
  @inline(__always)
  mutating func schedule(_ time: UInt64) {
    if time < nextSweep { nextSweep = time }
  }

  /// Requests a loan for a connection that is receiving a body.
  mutating func askForLoan(_ connection: UnsafeMutablePointer<Connection>) {
    if connection.pointee.isBorrower { return }
    connection.pointee.isBorrower = true
    borrowers.append(connection.pointee.id.index)
  }
}
