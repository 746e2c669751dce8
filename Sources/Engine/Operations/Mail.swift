import Basics
import Wire

/// An operation for the core that owns its key. The operation's pointers are set anew by the reader; the bytes follow
/// in the order map, key, body, content type, If-Match, If-None-Match, pointer, idempotency key.
struct MailRequest {
  var target: ReplyTarget
  var sender: UInt32
  /// The body is a heap block that the reader frees, because it is too large for a mailbox.
  var isBoxed: Bool
  var operation: Operation

  /// Bytes of it that travel if the operation is plain.
  static let plainCount = MemoryLayout<MailRequest>.offset(of: \.operation)! + Operation.plainCount

  /// Whether no more of it than that has come.
  @inline(__always)
  static func isPlain(_ payload: UnsafeRawPointer) -> Bool {
    let start = payload + MemoryLayout<MailRequest>.offset(of: \.operation)!
    return Operation.isPlain(start.assumingMemoryBound(to: Operation.self))
  }
}

/// An operation's result; the value follows, or stays pinned in the sender's log.
struct MailReply {
  var target: ReplyTarget
  var pin: Pin
  /// The sender had the value in its `SharedBuffers`, and the receiver keeps it there too.
  var isShared = false
  var result: OperationResult
}

extension Connections {
  /// Takes over the value of a read that another core relayed, a heap block. If a new buffer would exceed the limit,
  /// the result becomes a refusal.
  @inline(never)
  mutating func share(mailed result: inout OperationResult) -> Pin {
    let block: UnsafeRawBufferPointer = result.value
    let variant: [UInt64] = [xxh3(block.baseAddress, count: block.count, seed: 0), UInt64(block.count)]
    let key: SharedBuffers.Key = SharedBuffers.Key(revision: result.revision, variant: variant)
    guard shared.contains(key) || admits(block.count) else {
      block.baseAddress?.deallocate()
      result = OperationResult(.overloaded)
      return .none
    }
    let buffer: SharedBuffers.Reference = share(block, as: key)
    result.value = buffer.bytes
    return buffer.pin
  }
}
