import Basics
import Wire

/// The key, map or log that a request addressed, as `/v1/top` shows it.
package struct RequestTarget: Hashable {
  /// The name of the map or log; empty if it is unknown.
  package var name: [UInt8] = []
  package var isLog = false
  /// At most `Limits.shownKey` bytes; empty for a whole map or a log.
  package var key: [UInt8] = []
  package var isTruncated = false

  /// The map or log without the key.
  var container: RequestTarget { RequestTarget(name: name, isLog: isLog) }

  /// Whether a token with these name prefixes may see it. Only the empty prefix covers an unknown target.
  func isVisible(to prefixes: [[UInt8]]) -> Bool { prefixes.contains { name.starts(with: $0) } }
}

extension RequestTarget {
  /// - Parameter map: as in a `KeyRef`: empty for the default map, and possibly marked.
  init(map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer) {
    if map.first == RecordLayout.logMark {
      self.init(log: key)
    } else {
      let name = map.isEmpty ? Array("default".utf8) : Self.copy(KeyRef.unmarked(map), atMost: 255)
      self.init(name: name, key: Self.copy(key, atMost: Limits.shownKey), isTruncated: key.count > Limits.shownKey)
    }
  }

  /// A slice would be copied byte by byte.
  private static func copy(_ bytes: UnsafeRawBufferPointer, atMost count: Int) -> [UInt8] {
    [UInt8](UnsafeRawBufferPointer(rebasing: bytes.prefix(count)))
  }

  init(log: UnsafeRawBufferPointer) { self.init(name: Array(log.prefix(255)), isLog: true) }

  /// The map of a key; unknown for nil.
  package init(mapOf key: KeyRef?) {
    guard let map = key.map({ UnsafeRawBufferPointer(start: $0.map, count: $0.mapCount) }),
      map.first != RecordLayout.logMark
    else {
      self.init()
      return
    }
    self.init(map: map, key: UnsafeRawBufferPointer(start: nil, count: 0))
  }

  init(_ key: KeyRef) {
    self.init(
      map: UnsafeRawBufferPointer(start: key.map, count: key.mapCount),
      key: UnsafeRawBufferPointer(start: key.key, count: key.keyCount))
  }
}

/// The lengths of a map name and a key that were copied so that they outlive their request.
struct CopiedKey {
  private(set) var mapCount: UInt8 = 0
  private(set) var keyCount: UInt8 = 0

  /// The size of a buffer that fits any copy.
  static var capacity: Int { 512 }

  var count: Int { Int(mapCount) &+ Int(keyCount) }

  init() {}

  /// Copies one byte more of a long key than is shown, which marks it as truncated.
  @inline(__always)
  init(_ key: KeyRef, to buffer: UnsafeMutableRawPointer) {
    let count = min(key.keyCount, Limits.shownKey &+ 1)
    (mapCount, keyCount) = (UInt8(truncatingIfNeeded: key.mapCount), UInt8(truncatingIfNeeded: count))
    if mapCount > 0 { copyBytes(buffer, key.map, Int(mapCount)) }
    copyBytes(buffer + Int(mapCount), key.key, count)
  }

  func target(in buffer: UnsafeRawPointer) -> RequestTarget {
    RequestTarget(
      map: UnsafeRawBufferPointer(start: buffer, count: Int(mapCount)),
      key: UnsafeRawBufferPointer(start: buffer + Int(mapCount), count: Int(keyCount)))
  }
}

/// The key of one pending operation of a binary connection. Copying the keys of all would cost too much, and when
/// operations stall, the tracked one is soon among them.
struct TrackedOperation {
  /// The number of its request among the pending ones; 0 while none is tracked.
  var request: UInt64 = 0
  private var index: UInt16 = 0
  private var key = CopiedKey()
  private var buffer: [UInt8] = []

  @inline(never)
  mutating func track(_ key: KeyRef, request: UInt64, index: UInt16) {
    if buffer.isEmpty { buffer = [UInt8](repeating: 0, count: CopiedKey.capacity) }
    (self.request, self.index) = (request, index)
    self.key = buffer.withUnsafeMutableBytes { CopiedKey(key, to: $0.baseAddress!) }
  }

  /// Stops tracking an operation. Returns whether it was the tracked one.
  @inline(__always)
  mutating func finish(request: UInt64, index: UInt16) -> Bool {
    guard self.request == request, self.index == index else { return false }
    self.request = 0
    return true
  }

  /// The target of the operation that was tracked last.
  var target: RequestTarget { buffer.withUnsafeBytes { key.target(in: $0.baseAddress!) } }
}
