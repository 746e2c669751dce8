/// A text that many small pieces make: each is written straight to the text's own memory, with room made once for all
/// that it has.
package struct TextWriter: ~Copyable {
  @usableFromInline var base: UnsafeMutablePointer<UInt8>
  @usableFromInline var capacity: Int
  @usableFromInline var count = 0

  /// An empty text with room for so many bytes.
  package init(room: Int) {
    capacity = max(room, 1)
    base = .allocate(capacity: capacity)
  }

  deinit { base.deallocate() }

  @usableFromInline @inline(never)
  mutating func grow(_ room: Int) {
    capacity = max(count + room, capacity + capacity / 2)
    let larger = UnsafeMutablePointer<UInt8>.allocate(capacity: capacity)
    larger.update(from: base, count: count)
    base.deallocate()
    base = larger
  }

  /// Writes a piece of at most so many bytes; `piece` answers how many it has.
  @inlinable @inline(__always)
  package mutating func write(atMost room: Int, _ piece: (UnsafeMutablePointer<UInt8>) -> Int) {
    if capacity &- count < room { grow(room) }
    count &+= piece(base + count)
  }

  /// Appends what is long or rare.
  package mutating func append(_ bytes: [UInt8]) {
    write(atMost: bytes.count) { room in
      bytes.withUnsafeBufferPointer { if let start = $0.baseAddress { room.update(from: start, count: $0.count) } }
      return bytes.count
    }
  }

  /// The whole text, whose memory the caller deallocates.
  package consuming func finish() -> UnsafeRawBufferPointer {
    let text = UnsafeRawBufferPointer(start: base, count: count)
    discard self
    return text
  }
}
