import Wire

/// One page of a connection's output: a header, then response bytes, then optionally a slice of the log that follows
/// them.
///
/// A *gap* is a chunk whose answer is still being made (by another core, or by several): everything behind it waits, so
/// that pipelined answers leave in the order of their requests (RFC 9112 section 9.3.2).
package struct Chunk {
  var next: UnsafeMutablePointer<Chunk>?
  var isGap: Bool
  /// For a gap: see `Output.imminent`.
  var isImminent = false
  var count: Int32
  var tail: UnsafeRawPointer?
  var tailCount: Int
  /// Bytes of the tail that were handed to the reactor.
  var tailSent: Int
  var pin: Pin
  /// Whose memory the tail is, if its pin says that it is a frame's.
  var frame: UnsafeMutablePointer<LinkFrame>?

  /// Bytes of a page and of the answers that fit into it; a batch of sixteen pipelined answers with 100-byte values
  /// takes about 4 KiB.
  static var pageCount: Int { 8192 }
  static var headerCount: Int { 96 }
  /// Bytes of a tail that go into one send: small enough that the loop isn't held up while the kernel copies them and
  /// that a client's progress shows, large enough that the send's own cost doesn't.
  static var maximumSend: Int { 512 << 10 }
  /// Bytes that a chunk can hold.
  package static var capacity: Int { pageCount - headerCount }
}

extension UnsafeMutablePointer where Pointee == Chunk {
  /// Where the chunk's bytes start.
  @inline(__always) var bytes: UnsafeMutableRawPointer {
    UnsafeMutableRawPointer(self) + Chunk.headerCount
  }

  /// Where the next bytes go.
  @inline(__always) var end: UnsafeMutableRawPointer { bytes + Int(pointee.count) }

  /// Prefetches the header and the place of a short response.
  @inline(__always) func prefetchStart() { for line in 0..<4 { prefetch(UnsafeRawPointer(self) + line &* 64) } }

  /// The room left behind the bytes.
  @inline(__always) var room: Int { Chunk.capacity &- Int(pointee.count) }
}

/// The chunks of one core: a free list over slabs. Its size is bounded by connections times `Limits.unsentBytes`.
struct ChunkPool: ~Copyable {
  private var free: UnsafeMutablePointer<Chunk>?
  private var slabs: [UnsafeMutableRawPointer] = []
  /// Chunks handed out and not yet given back.
  private(set) var used = 0
  private static var slabChunks: Int { 16 }
  /// Bytes from a chunk to the next: were it a power of two, then what is used of all, their first lines, would fall
  /// into a few sets of the processor's caches.
  private static var stride: Int { Chunk.pageCount + 5 * 64 }

  init() {
    precondition(MemoryLayout<Chunk>.size <= Chunk.headerCount)
  }

  deinit {
    for slab in slabs { slab.deallocate() }
  }

  /// Bytes of all chunks, used or not.
  var footprint: Int { slabs.count * Self.stride * Self.slabChunks }

  /// An empty chunk that isn't a gap.
  @inline(__always) mutating func take() -> UnsafeMutablePointer<Chunk> {
    if free == nil { addSlab() }
    let chunk = free.unsafelyUnwrapped
    free = chunk.pointee.next
    free?.prefetchStart()
    used &+= 1
    chunk.initialize(
      to: Chunk(
        next: nil, isGap: false, count: 0, tail: nil,
        tailCount: 0, tailSent: 0, pin: .none, frame: nil))
    return chunk
  }

  /// Takes a chunk back; its pin must have been released.
  @inline(__always) mutating func give(_ chunk: UnsafeMutablePointer<Chunk>) {
    chunk.pointee.next = free
    free = chunk
    used &-= 1
  }

  /// Frees what a burst of requests has left, if no chunk is in use.
  mutating func shrink() {
    guard used == 0, slabs.count > 4 else { return }
    for slab in slabs { slab.deallocate() }
    (slabs, free) = ([], nil)
  }

  /// Frees the slabs that have no chunk in use. It takes time in proportion to the free chunks.
  mutating func releaseFreeSlabs() {
    guard slabs.count * Self.slabChunks - used > 4 * Self.slabChunks else { return }
    var unused: [UnsafeMutablePointer<Chunk>] = []
    while let chunk = free {
      unused.append(chunk)
      free = chunk.pointee.next
    }
    var rest: ArraySlice<UnsafeMutablePointer<Chunk>> = unused.sorted()[...]
    for slab in exchange(&slabs, with: []).sorted() {
      let chunks = rest.prefix { UnsafeMutableRawPointer($0) < slab + Self.stride * Self.slabChunks }
      rest = rest.dropFirst(chunks.count)
      guard chunks.count < Self.slabChunks else {
        slab.deallocate()
        continue
      }
      slabs.append(slab)
      for chunk in chunks { (chunk.pointee.next, free) = (free, chunk) }
    }
  }

  private mutating func addSlab() {
    let slab = UnsafeMutableRawPointer.allocate(byteCount: Self.stride * Self.slabChunks, alignment: 64)
    slabs.append(slab)
    for index in (0..<Self.slabChunks).reversed() {
      let chunk = (slab + index * Self.stride).bindMemory(to: Chunk.self, capacity: 1)
      chunk.pointee.next = free
      free = chunk
    }
  }
}

/// What a connection has yet to send, in order; the first chunk that isn't a gap may be in flight.
package struct Output {
  var first: UnsafeMutablePointer<Chunk>?
  var last: UnsafeMutablePointer<Chunk>?
  /// The chunk the reactor is sending, already taken off the list.
  var inFlight: UnsafeMutablePointer<Chunk>?
  /// Answers that are still being made.
  package var gaps: Int32 = 0
  /// Those of them that other cores fill in their next turn, and the turn that asked for them (monotonic nanoseconds).
  /// A send costs as much as ten requests, so the answers before them wait. They don't for those of later turns, or a
  /// client that never pauses would get nothing.
  private var imminent: Int32 = 0
  private var imminentSince: UInt64 = 0
  /// Bytes that wait, without those in flight.
  package var unsent: Int = 0

  /// Whether everything has been sent.
  package var isEmpty: Bool { first == nil && inFlight == nil }

  /// Whether it is better to send nothing yet.
  @inline(__always) var awaitsImminent: Bool { imminent > 0 && unsent < PagePool.pageBytes }

  /// Notes that another core fills a gap without waiting for anything.
  @inline(__always) mutating func expectSoon(_ gap: UnsafeMutablePointer<Chunk>, now: UInt64) {
    guard imminent == 0 || imminentSince == now else { return }
    gap.pointee.isImminent = true
    imminent &+= 1
    imminentSince = now
  }

  /// The answer of a gap has come, and is about to be written into it.
  @inline(__always) mutating func close(_ gap: UnsafeMutablePointer<Chunk>) {
    precondition(gap.pointee.isGap, "an answer for a place that is filled")
    gap.pointee.isGap = false
    gaps -= 1
    if gap.pointee.isImminent { imminent -= 1 }
  }

  /// Puts a chunk at the end.
  @inline(__always) mutating func append(_ chunk: UnsafeMutablePointer<Chunk>) {
    if let last { last.pointee.next = chunk } else { first = chunk }
    last = chunk
  }

  /// Takes the first chunk off, which must exist.
  @inline(__always) mutating func removeFirst() -> UnsafeMutablePointer<Chunk> {
    let chunk = first.unsafelyUnwrapped
    first = chunk.pointee.next
    if first == nil { last = nil }
    chunk.pointee.next = nil
    return chunk
  }
}
