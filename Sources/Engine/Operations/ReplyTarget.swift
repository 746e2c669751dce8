import Basics
import Wire

/// Who gets the result of an operation, on the core where it was submitted.
package enum ReplyTarget {
  case nobody
  /// An HTTP client, in a gap of its connection's output.
  case http(ConnectionID, gap: UnsafeMutablePointer<Chunk>)
  /// An operation of a REQUEST; `request` is its number in `PeerState.pending`.
  case frame(ConnectionID, request: UInt64, FrameTarget)
  /// A task. `element` is the task's own tag, and `client` the connection that the operation is for, if any.
  case task(UInt32, element: UInt32, client: ConnectionID?)

  /// The client connection, if there is one.
  package var connection: ConnectionID? {
    switch self {
    case .nobody: nil
    case .http(let id, _), .frame(let id, _, _): id
    case .task(_, _, let client): client
    }
  }

  /// Whether the result of a get is the whole record, as in frames, and not just its value.
  var wantsRecord: Bool {
    switch self {
    case .frame: true
    case .nobody, .http, .task: false
    }
  }
}

/// How to reply to an operation of a REQUEST.
package struct FrameTarget {
  var index: UInt16
  var answer: AnswerLevel
  var kind: OperationKind
  /// See `BatchEntry.isLongPoll`.
  var isLongPoll: Bool
}

/// What is kept of an HTTP request while its response is a gap. It occupies the gap's bytes until they are filled.
struct PendingResponse {
  /// When the request came (monotonic nanoseconds).
  var started: UInt64
  var route: Route
  var isHead: Bool
  var keepAlive: Bool
  var isHTTP10: Bool
  /// See `BatchEntry.isLongPoll`.
  var isLongPoll: Bool
  var isShared: Bool
  /// Of an append: the length of the log's name, which follows.
  var nameCount: UInt8 = 0
  /// Of other requests: the key, which follows if it was kept.
  var key = CopiedKey()
}

extension UnsafeMutablePointer where Pointee == Chunk {
  /// Of a gap in the output of an HTTP connection.
  @inline(__always) var pending: UnsafeMutablePointer<PendingResponse> {
    bytes.assumingMemoryBound(to: PendingResponse.self)
  }
}
