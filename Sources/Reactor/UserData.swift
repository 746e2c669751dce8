/// The kinds of operations that complete.
enum UringOperation: UInt64 {
  case ignored = 0
  case receive, send, connect, close, accept, watch, datagram, fill, alarm
  /// On epoll: a guest loop has events.
  case guest
}

/// The value that comes back with a completion: operation (4 bits), guest (8), generation (28) and index (24).
struct UserData {
  let rawValue: UInt64

  private static var generationMask: UInt32 { 0xFFF_FFFF }

  @inline(__always) init(rawValue: UInt64) { self.rawValue = rawValue }

  /// - Parameter guest: the loop's number among the guests of the ring's owner, from 1; 0 for the owner.
  @inline(__always) init(_ operation: UringOperation, _ index: UInt32, generation: UInt32 = 0, guest: UInt8 = 0) {
    rawValue =
      operation.rawValue << 60 | UInt64(guest) << 52 | UInt64(generation & Self.generationMask) << 24 | UInt64(index)
  }

  @inline(__always) var operation: UInt64 { rawValue >> 60 }
  @inline(__always) var guest: UInt8 { UInt8(truncatingIfNeeded: rawValue >> 52) }
  @inline(__always) var index: Int { Int(truncatingIfNeeded: rawValue & 0xFF_FFFF) }

  @inline(__always) func matches(_ generation: UInt32) -> Bool {
    (UInt32(truncatingIfNeeded: rawValue >> 24) ^ generation) & Self.generationMask == 0
  }
}
