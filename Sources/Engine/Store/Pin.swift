/// What keeps a chunk's tail alive until it is sent.
package struct Pin {
  /// What keeps the value alive.
  package enum Kind: UInt8 {
    case none
    /// A segment of the log of `core`, pinned there.
    case segment
    /// A heap block that is the chunk's own.
    case heap
    /// A page of results of frames, which goes back to `FrameBatch`.
    case page
    /// The same, of which the first bytes, a frame's head, precede the tail.
    case frameRest
    /// A heap block that the core's ledger counts. `segment` is 0, or 1 more than its `BufferPool`.
    case counted
    /// A frame on its way over a link, held by `Chunk.frame`.
    case frame
    /// A reference to the buffer number `segment` of the core's `SharedBuffers`.
    case shared
    /// Part of a value that the connection's `Interleaver` keeps alive.
    case interleaved
  }

  /// How it must be released.
  package var kind: Kind
  var core: UInt16
  var segment: UInt32

  /// Nothing has to be released.
  package static var none: Pin { Pin(kind: .none, core: 0, segment: 0) }
  static var page: Pin { Pin(kind: .page, core: 0, segment: 0) }
  /// For a block of `CoreLedger.allocate`.
  static var counted: Pin { Pin(kind: .counted, core: 0, segment: 0) }
  static var heap: Pin { Pin(kind: .heap, core: 0, segment: 0) }
}
