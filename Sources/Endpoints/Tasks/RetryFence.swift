import Basics
import Engine
import Topology
import Wire

/// Stops late duplicates of a request that has an idempotency key, but no single partition that could save its result.
///
/// The fence is a session of its own at the owner of one partition, and its operations are deletions of an absent key.
/// An attempt that has finished closes it by raising the session's floor. An attempt reads what it will change, then
/// checks the fence, and makes its changes conditional on what it has read. So however long it was paused, it
/// changes nothing that was written after another attempt has finished.
struct RetryFence {
  /// What the owner has answered.
  enum State { case open, closed, unknown }

  /// The first 16 bytes of the session's keys.
  private let session: [UInt8]

  /// Returns nil without a key, and while some nodes ignore floors.
  ///
  /// - Parameter request: its parts, so that another request with the same key has another fence.
  init?(key: UnsafeRawBufferPointer, request: [[UInt8]], _ context: inout some TaskHost) {
    guard !key.isEmpty, context.cluster.permits(.sessions) else { return nil }
    let digits: [UInt8] = (0..<2).flatMap { seed in
      let hash: UInt64 = ([Array(key)] + request).reduce(UInt64(seed)) { state, part in
        part.withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: state) }
      }
      return (0..<6).map { UInt8(ascii: "0") + UInt8(hash >> (6 * $0) & 63) }
    }
    session = Array("kvd~".utf8) + digits
  }

  /// The same for an HTTP request.
  init?(_ http: Endpoint.Request, request: [[UInt8]], _ context: inout some TaskHost) throws(Problem) {
    let limit: Int = context.limits.idempotencyKey
    self.init(key: try KeyRequest.idempotencyKey(http.head, http.bytes, limit: limit), request: request, &context)
  }

  /// The same for the operation of a frame.
  init?(_ operation: UnsafePointer<Operation>, _ context: inout some TaskHost) {
    guard operation.pointee.hasOptions else { return nil }
    let key: KeyRef = operation.pointee.key
    let map: UnsafeRawBufferPointer = KeyRef.unmarked(UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
    self.init(
      key: operation.pointee.options.idempotencyKey,
      request: [Array(map), Array(key.name), Array(operation.pointee.body)], &context)
  }

  /// Checks or closes the fence. Returns the result, or nil if that goes to `target` later.
  ///
  /// - Parameter isDurable: whether to close it with a tombstone. Replicas acknowledge records, not saved results, so
  ///   otherwise the next owner may not know that it is closed.
  func submit(closes: Bool, isDurable: Bool, replyTo target: ReplyTarget, _ context: inout some TaskHost)
    -> OperationResult?
  {
    let number: [UInt8] = Array((closes ? "00000002" : "00000001").utf8)
    let any: UnsafeRawBufferPointer = context.turn.scratch.copy([UInt8(ascii: "*")])
    var operation: Operation = Operation(kind: .delete, key: .fence(context.turn.scratch.copy(session)))
    (operation.hasOptions, operation.options.sync) = (true, .waived)
    if !closes || !isDurable { (operation.options.ifMatch, operation.options.ifNoneMatch) = (any, any) }
    operation.options.idempotencyKey = context.turn.scratch.copy(session + number + number)
    Fingerprint.assign(to: &operation)
    return withUnsafePointer(to: operation) {
      let place: Destination = Destination(rawValue: context.destination(of: $0))
      return context.submit($0, at: place, over: nil, mayQueue: true) { _ in target }
    }
  }

  /// Interprets the result of a check. After `closes`, only `unknown` means failure.
  static func state(_ result: OperationResult) -> State {
    switch result.status {
    case .conditionFailed, .noContent: .open
    case .keyReused: .closed
    default: .unknown
    }
  }
}
