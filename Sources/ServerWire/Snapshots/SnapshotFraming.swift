import Wire

/// Follows the blocks of a snapshot that passes in pieces, to tell whether it has come to its end. A proxy that uses
/// HTTP/1.0 makes a truncated response look complete.
package struct SnapshotFraming {
  /// Bytes until the next block begins.
  private var remaining = SnapshotLayout.headCount
  /// What has arrived of that block's length and kind.
  private var start: [UInt8] = []
  private var isInLastBlock = false

  package init() {}

  /// Whether the bytes so far end with the last block.
  package var isComplete: Bool { isInLastBlock && remaining == 0 }

  /// Takes the next bytes.
  package mutating func consume(_ bytes: [UInt8]) {
    var rest = bytes[...]
    while !rest.isEmpty {
      if remaining > 0 {
        let count = min(remaining, rest.count)
        remaining -= count
        rest = rest.dropFirst(count)
        continue
      }
      isInLastBlock = false
      start.append(rest.removeFirst())
      guard start.count == 8 else { continue }
      let word = start.withUnsafeBytes { UInt64(littleEndian: $0.loadUnaligned(as: UInt64.self)) }
      remaining = max(0, Int(word & 0xFFFF_FFFF) - start.count)
      isInLastBlock = word >> 32 == SnapshotLayout.Kind.end.rawValue
      start.removeAll(keepingCapacity: true)
    }
  }
}
