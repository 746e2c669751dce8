/// The sockets of a core: their state, their output in order, back-pressure and timeouts. It parses and writes no
/// protocol.
struct Connections: ~Copyable {
  private let anchor = Anchor()
  let slots: UnsafeMutablePointer<Connection>
  let capacity: Int
  /// Slots below this are initialised; those above have never been used.
  private(set) var high = 0
  /// Connections that were opened and not yet closed.
  private(set) var open = 0
  /// What their clients may do.
  var access = AccessState(AccessTable())
  /// Memory for output.
  var chunks = ChunkPool()
  /// Connections with output to flush when the turn ends.
  var dirty: [UInt32] = []
  /// Connections in the middle of a body: their next bytes may go straight to where they stay.
  var borrowers: [UInt32] = []
  /// Connections that stopped parsing because of a bound and may go on.
  var blocked: [UInt32] = []
  /// The next time connections are looked at for time-outs (monotonic milliseconds).
  var nextSweep = UInt64.max
  /// Bytes of bodies being collected in memory, over all connections.
  var collectedBytes = 0
  /// Large responses and values that several connections send.
  var shared = SharedBuffers()
  var hangUps = HangUps()
  /// Frames of links that output no longer points into. The core drops its hold on each.
  var releasedFrames = EventQueue<UnsafeMutablePointer<LinkFrame>>()

  init(capacity: Int) {
    self.capacity = capacity
    slots = .allocate(capacity: capacity)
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

  /// When a turn is wanted for any of them (monotonic nanoseconds).
  var deadline: UInt64 { !blocked.isEmpty ? 0 : nextSweep == .max ? .max : nextSweep * 1_000_000 }

  /// What is wrong with the table; nil if nothing is.
  func checkInvariants() -> String? {
    let used = (0..<high).count { slots[$0].state != .free }
    if used != open { return "\(used) connections are in use and \(open) counted" }
    for place in dirty + borrowers + blocked where Int(place) >= high { return "connection \(place) was never used" }
    return nil
  }

  /// Sends a connection's output before that of others, if it has some that is new.
  mutating func flushFirst(_ id: ConnectionID) {
    if let last = dirty.last, last == id.index { dirty.swapAt(0, dirty.count - 1) }
  }

  /// Takes the slot of a new connection.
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

  /// Frees the slot of one that is closed.
  mutating func release(_ connection: UnsafeMutablePointer<Connection>) {
    connection.pointee.input.removeAll()
    connection.pointee.forgetCredential()
    connection.pointee.state = .free
    open -= 1
  }

  /// The live connection of this id, or nil when it is gone.
  @inline(__always)
  func find(_ id: ConnectionID) -> UnsafeMutablePointer<Connection>? {
    guard Int(id.index) < high else { return nil }
    let connection = slots + Int(id.index)
    return connection.pointee.id == id && connection.pointee.state != .free ? connection : nil
  }

  // MARK: What is due when the turn ends, or later

  /// The connection has something to flush when the turn ends.
  @inline(__always)
  mutating func markDirty(_ connection: UnsafeMutablePointer<Connection>) {
    if !connection.pointee.isDirty {
      connection.pointee.isDirty = true
      dirty.append(connection.pointee.id.index)
    }
  }

  /// Room for `count` bytes of an answer at the end of the output; `count` must fit a chunk.
  @inline(__always)
  mutating func reserve(_ connection: UnsafeMutablePointer<Connection>, _ count: Int) -> UnsafeMutablePointer<Chunk> {
    if let last = connection.pointee.output.last, !last.pointee.isGap, last.pointee.tail == nil, last.room >= count {
      return last
    }
    let chunk = chunks.take()
    connection.pointee.output.append(chunk)
    return chunk
  }

  /// Notes `count` bytes written behind the chunk's bytes.
  @inline(__always)
  mutating func advance(
    _ connection: UnsafeMutablePointer<Connection>, _ chunk: UnsafeMutablePointer<Chunk>, _ count: Int
  ) {
    chunk.pointee.count &+= Int32(truncatingIfNeeded: count)
    connection.pointee.output.unsent &+= count
    markDirty(connection)
  }

  /// Copies bytes to the end of the output. They may span chunks.
  mutating func write(_ bytes: RawSpan, to connection: UnsafeMutablePointer<Connection>) {
    var offset = 0
    while offset < bytes.byteCount {
      let chunk = reserve(connection, min(bytes.byteCount - offset, 64))
      let count = min(bytes.byteCount - offset, chunk.room)
      bytes.withUnsafeBytes { chunk.end.copyMemory(from: $0.baseAddress! + offset, byteCount: count) }
      advance(connection, chunk, count)
      offset += count
    }
  }

  /// Makes bytes follow those of a chunk without copying them. The chunk takes over the pin.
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

  /// Reserves the position of a response that comes later. Nothing behind it is sent before `Output.close`.
  @inline(__always)
  mutating func openGap(_ connection: UnsafeMutablePointer<Connection>) -> UnsafeMutablePointer<Chunk> {
    let gap = chunks.take()
    gap.pointee.isGap = true
    connection.pointee.output.append(gap)
    connection.pointee.output.gaps += 1
    return gap
  }

  /// Answers that were made one by one (behind gaps) leave in one send where they fit one page.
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

  /// Makes sure that connections are looked at no later than this (monotonic milliseconds).
  @inline(__always)
  mutating func schedule(_ time: UInt64) {
    if time < nextSweep { nextSweep = time }
  }

  /// Notes a connection that is in the middle of a body.
  mutating func askForLoan(_ connection: UnsafeMutablePointer<Connection>) {
    if connection.pointee.isBorrower { return }
    connection.pointee.isBorrower = true
    borrowers.append(connection.pointee.id.index)
  }
}
