import KVClientCore
import Reactor
import TLS

/// One connection of the load.
struct LoadClient {
  var socket = SocketID.none
  var isConnected = false
  var isSending = false
  /// With TLS: the session, and whether the kernel has a chunk of it.
  var session: TLSSession?
  var isSendingChunk = false
  /// The number, from 0, of the next request on this connection.
  var next = 0
  /// Requests without a reply; the last `queued` of them aren't encoded yet.
  var outstanding = 0
  var queued = 0
  /// The ring of outstanding requests, by the low bits of their numbers: the intended start in nanoseconds, doubled,
  /// plus 1 for a write; `answered` where there is none. A power of two has room for all that may be under way.
  let due: UnsafeMutablePointer<UInt64>
  /// Requests on their way to the kernel.
  let buffer: UnsafeMutablePointer<UInt8>
  /// What reads the replies of HTTP, and those of redis and NATS.
  var responses = ResponseStream(keepsFields: false)
  var parser: ReplyParser

  // Of the binary protocol alone.
  var stream = FrameStream(sender: .none, takesValues: false)
  /// For each REQUEST that is under way, by the low bits of its id, the number of its first request.
  let firsts: UnsafeMutablePointer<Int>
  /// Requests that ACKs have covered.
  var acknowledged = 0
  /// The number of the first request that has not been handed to the kernel whole.
  var sent = 0

  static let answered = UInt64.max
}

/// Requests that were due at the same time and are answered at the same time: they are recorded together.
struct LoadRun {
  var due: UInt64 = 0
  var count: UInt64 = 0
}
