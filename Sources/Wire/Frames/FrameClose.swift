/// Why one side ends a connection. The numbers are on the wire and never change.
@frozen public enum CloseReason: UInt16, Error, Sendable, CaseIterable {
  case tooLong = 1
  case truncated = 2
  case unknownKind = 3
  case badChecksum = 4
  case malformed = 5
  case outOfOrder = 6
  case noGreeting = 7
  case version = 8
  case cluster = 9
  case destination = 10
  case role = 11
  case timeout = 12
  case idle = 13
  case overloaded = 14
  case goingDown = 15
  case unauthenticated = 16
  case noToken = 17
  case tlsRequired = 18

  /// One sentence for people.
  package var sentence: StaticString {
    switch self {
    case .tooLong: "The frame or its value exceeds this node's limits; see WELCOME."
    case .truncated: "The connection ended inside a frame; that frame was not executed."
    case .unknownKind: "The frame type is unknown, or clients may not send it."
    case .badChecksum: "Checksum mismatch: the frame is corrupt, or meant for another node or connection."
    case .malformed: "The frame's fields are inconsistent; it was not executed."
    case .outOfOrder: "Request ids must be consecutive, starting at 1."
    case .noGreeting: "This port uses kvd's binary protocol, which starts with a HELLO; HTTP is on another port."
    case .version: "This node does not support that protocol version."
    case .cluster: "HELLO names a different cluster than this node's."
    case .destination: "This node is not the one that HELLO is addressed to."
    case .role: "HELLO has an unsupported role, or no sender id."
    case .timeout: "The rest of the frame did not arrive in time."
    case .idle: "Idle timeout. Send PING to keep the connection open."
    case .overloaded: "This node is overloaded or has too many connections. Try again shortly."
    case .unauthenticated: "Nodes of this cluster must authenticate with its key (--cluster-key-file)."
    case .noToken: "This node requires a token (--token-file), and HELLO has no valid one."
    case .goingDown: "This node is shutting down. Use another node."
    case .tlsRequired: "This node requires TLS on this port (--tls-cert for clients, --link-tls for nodes)."
    }
  }
}

/// CLOSE: the last frame of its sender.
///
/// ```
/// 24  u16  reason
/// 26  u16  bytes of the sentence
/// 28  u32  0
/// 32       the sentence, UTF-8, zeros up to a multiple of 8
/// ```
///
/// Its id is that of the last REQUEST that was executed. No later one was.
package enum CloseFrame {
  /// The most bytes of a CLOSE frame that this side writes.
  package static var maximumCount: Int { 160 }

  /// Writes a whole frame and returns its bytes.
  package static func write(
    _ reason: CloseReason, lastID: UInt64, to base: UnsafeMutableRawPointer, _ binding: FrameBinding
  ) -> Int {
    let sentence = reason.sentence
    let count = sentence.utf8CodeUnitCount
    let length = FrameLayout.padded(32 + count)
    precondition(length <= maximumCount, "the sentence of \(reason) is too long")
    base.storeBytes(of: reason.rawValue.littleEndian, toByteOffset: 24, as: UInt16.self)
    base.storeBytes(of: UInt16(count).littleEndian, toByteOffset: 26, as: UInt16.self)
    base.storeBytes(of: 0, toByteOffset: 28, as: UInt32.self)
    base.storeBytes(of: 0, toByteOffset: length - 8, as: UInt64.self)
    (base + 32).copyMemory(from: sentence.utf8Start, byteCount: count)
    FrameLayout.seal(base, length: length, .close, id: lastID, binding)
    return length
  }

  /// The reason and the sentence of an intact CLOSE frame. The reason may be one that `CloseReason` doesn't know yet.
  package static func read(_ frame: FrameView) -> (reason: UInt16, sentence: UnsafeRawBufferPointer)? {
    guard frame.length >= 32, 32 + Int(frame.u16(26)) <= frame.length else { return nil }
    return (frame.u16(24), UnsafeRawBufferPointer(start: frame.base + 32, count: Int(frame.u16(26))))
  }
}

/// ACK: all operations of all REQUESTs up to the frame's id are done. Those that failed were reported by an earlier
/// REPLY.
///
/// ```
/// 24  u64  operations that this covers since the connection's start
/// ```
package enum AckFrame {
  /// Bytes of an ACK frame.
  @inlinable package static var frameCount: Int { 32 }

  /// Writes a whole frame of `frameCount` bytes.
  package static func write(
    id: UInt64, operations: UInt64, to base: UnsafeMutableRawPointer, _ binding: FrameBinding
  ) {
    base.storeBytes(of: operations.littleEndian, toByteOffset: 24, as: UInt64.self)
    FrameLayout.seal(base, length: frameCount, .ack, id: id, binding)
  }

  /// The operations covered, of an intact ACK frame; nil if it is malformed.
  package static func operations(_ frame: FrameView) -> UInt64? {
    frame.length == frameCount ? frame.u64(24) : nil
  }
}
