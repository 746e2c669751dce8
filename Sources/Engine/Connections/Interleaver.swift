import Basics
import Topology
import Wire

/// The long values that a connection to another node sends in CHUNK frames, so that other frames can pass between them.
///
/// Values are sent one after the other, and only two chunks are in the connection's output at a time. Whoever needs
/// later frames to stay behind a value holds them back until it is no longer counted here.
struct Interleaver {
  struct Value {
    /// The sealed frame that announces the value, and any bytes of the value that precede `bytes`.
    let head: [UInt8]
    let bytes: UnsafeRawBufferPointer
    /// What keeps `bytes` alive: a pin, or the REQUEST that holds them.
    var pin = Pin.none
    var request: UnsafeMutablePointer<LinkFrame>?
    var isRecord = false
    fileprivate(set) var written = 0
    fileprivate(set) var unsentChunks = 0
  }

  fileprivate var values: [Value] = []
  /// How many of them belong to REQUEST frames, and how many to REPLICATE frames.
  fileprivate(set) var requestCount = 0
  fileprivate(set) var recordCount = 0
  fileprivate var unsentChunks = 0

  /// The first version of frames that has CHUNK.
  static var version: UInt16 { Greeting.version(level: Feature.interleavedValues.level) }
}

extension Limits {
  /// Values of up to this size delay other frames too little to be worth interleaving.
  @inline(__always) var uninterruptedValue: Int { 8 &* linkChunk }
}

extension Connections {
  /// Whether a value of this size is to be passed to `interleave` instead of following its frame.
  @inline(__always)
  func interleaves(_ count: Int, on connection: UnsafeMutablePointer<Connection>, _ shard: borrowing Shard) -> Bool {
    guard count > shard.limits.uninterruptedValue, let peer = connection.pointee.peer else { return false }
    return peer.pointee.isNode && peer.pointee.version >= Interleaver.version && !shard.has(.sendsValuesWhole)
  }

  /// Queues a value and takes over its pin. No REPLY may be open on the connection.
  mutating func interleave(
    _ value: Interleaver.Value, on connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard
  ) {
    let peer = connection.pointee.peer!
    peer.pointee.interleaver.values.append(value)
    if value.request != nil { peer.pointee.interleaver.requestCount += 1 }
    if value.isRecord { peer.pointee.interleaver.recordCount += 1 }
    writeChunks(connection, &shard)
  }

  /// Handles the completed send of a chunk. No REPLY may be open on the connection.
  mutating func didSendChunk(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    let peer = connection.pointee.peer!
    peer.pointee.interleaver.unsentChunks -= 1
    peer.pointee.interleaver.values[0].unsentChunks -= 1
    let first = peer.pointee.interleaver.values[0]
    if first.unsentChunks == 0, first.written == first.bytes.count { releaseFirstValue(peer, &shard) }
    if connection.pointee.state == .open { writeChunks(connection, &shard) }
  }

  /// Appends chunks to the output until it has `limit` of them, or none are left.
  mutating func writeChunks(_ connection: UnsafeMutablePointer<Connection>, limit: Int = 2, _ shard: inout Shard) {
    let peer = connection.pointee.peer!
    while peer.pointee.interleaver.unsentChunks < limit,
      let index = peer.pointee.interleaver.values.firstIndex(where: { $0.written < $0.bytes.count })
    {
      let value = peer.pointee.interleaver.values[index]
      let slice = UnsafeRawBufferPointer(rebasing: value.bytes[value.written...].prefix(shard.limits.linkChunk))
      let head = value.written == 0 ? value.head : []
      let lead = head.withUnsafeBytes { $0.isEmpty ? 0 : $0.count - FrameView($0.baseAddress!).length }
      let chunk = reserve(connection, FrameLayout.headCount)
      FrameLayout.seal(
        chunk.end, length: FrameLayout.headCount, .chunk, id: UInt64(lead + slice.count), peer.pointee.outgoing)
      didWriteFrame(connection, chunk, FrameLayout.headCount, &shard)
      write(head.span.bytes, to: connection)
      setTail(connection.pointee.output.last!, slice, Pin(kind: .interleaved, core: 0, segment: 0), connection)
      peer.pointee.interleaver.values[index].written += slice.count
      peer.pointee.interleaver.values[index].unsentChunks += 1
      peer.pointee.interleaver.unsentChunks += 1
    }
  }

  /// Releases the values of a connection that is gone.
  mutating func releaseInterleaved(_ connection: UnsafeMutablePointer<Connection>, _ shard: inout Shard) {
    guard let peer = connection.pointee.peer else { return }
    while !peer.pointee.interleaver.values.isEmpty { releaseFirstValue(peer, &shard) }
  }

  private mutating func releaseFirstValue(_ peer: UnsafeMutablePointer<PeerState>, _ shard: inout Shard) {
    let value = peer.pointee.interleaver.values.removeFirst()
    if value.isRecord { peer.pointee.interleaver.recordCount -= 1 }
    guard let request = value.request else { return release(value.pin, of: value.bytes, &shard) }
    peer.pointee.interleaver.requestCount -= 1
    releasedFrames.append(request)
  }
}
