import Wire

/// A request that takes several steps. It lives on the core where the request arrived, and acts only through its
/// context. Tasks are slow paths, so they are classes.
protocol RequestTask: AnyObject {
  /// Its key in `Tasks`; 0 while it isn't registered.
  var id: UInt32 { get set }

  func start(_ context: inout some TaskHost)
  /// Takes the result of an operation or of a query, with the element that the task chose for it.
  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost)
  /// The same, for a task that may keep the result's value. It must release the pin.
  func receive(_ result: OperationResult, pin: Pin, element: Int, _ context: inout some TaskHost)
  /// Continues after `Tasks.wake` or `Tasks.sleep`, or when the client of its stream has taken what was written.
  func resume(_ context: inout some TaskHost)
  /// Ends its stream, because the connection is closing, the node is stopping, or the token was revoked.
  func cancel(_ context: inout some TaskHost)
}

extension RequestTask {
  func receive(_ result: OperationResult, pin: Pin, element: Int, _ context: inout some TaskHost) {
    receive(result, element: element, &context)
    context.release(pin, of: result.value)
  }

  func resume(_ context: inout some TaskHost) { preconditionFailure("\(Self.self) never sleeps") }
  func cancel(_ context: inout some TaskHost) { preconditionFailure("\(Self.self) has no stream") }
}

/// What a task can see and do. `Core` provides it; tests provide their own.
protocol TaskContext: ~Copyable {
  var shard: Shard { get set }
  var connections: Connections { get set }
  var tasks: Tasks { get set }
  var keyspace: Keyspace { get }
  var links: LinkTable { get }
  var report: NodeReport { get }

  /// Where an operation is executed, as `Destination.rawValue`.
  func destination(of operation: UnsafePointer<Operation>) -> Int

  /// Has an operation executed. Returns its result, or nil if that goes to `target` later.
  mutating func submit(
    _ operation: UnsafePointer<Operation>, at destination: Destination,
    over connection: UnsafeMutablePointer<Connection>?,
    mayQueue: Bool, _ target: (inout Self) -> ReplyTarget
  ) -> OperationResult?

  /// Why an operation can't be sent to another node now; nil if `relay` may send it.
  mutating func refusal(_ destination: Destination, _ operation: UnsafePointer<Operation>) -> OperationResult?
  mutating func relay(_ operation: UnsafePointer<Operation>, over link: Int, _ target: ReplyTarget)

  /// Asks a core of this node. Returns the result, or nil if that goes to `target` later.
  mutating func ask(_ core: Int, _ query: CoreQuery, _ target: (inout Self) -> ReplyTarget) -> OperationResult?

  /// Responds at the end of the connection's output.
  mutating func respond(_ request: BatchEntry, _ result: OperationResult, pin: Pin)
  /// Reserves the position of a response that `finish` gives later.
  mutating func openGap(_ request: BatchEntry) -> ReplyTarget
  mutating func finish(_ target: ReplyTarget, _ result: OperationResult, pin: Pin)

  /// Whether fewer than `Limits.waitingAnswers` operations are pending.
  var mayPostpone: Bool { get }
  /// An operation that is pending on this core, and a way to end it.
  func pending(_ token: WaitToken) -> PostponedOperation?
  mutating func complete(_ token: WaitToken, _ result: OperationResult, pin: Pin)

  /// Sends a large value behind the last chunk of a connection. It is copied unless it is in this core's log.
  mutating func attach(_ value: UnsafeRawBufferPointer, isInLog: Bool, to connection: UnsafeMutablePointer<Connection>)
  mutating func release(_ pin: Pin, of value: UnsafeRawBufferPointer)
}

typealias TaskHost = TaskContext & ~Copyable

extension TaskContext where Self: ~Copyable {
  /// Submits an operation of the node itself, which counts against no client's share.
  mutating func submit(_ operation: Operation, replyTo target: ReplyTarget) -> OperationResult? {
    withUnsafePointer(to: operation) { operation in
      submit(operation, at: Destination(rawValue: destination(of: operation)), over: nil, mayQueue: false) { _ in target
      }
    }
  }
}

/// A query for one core of this node.
struct CoreQuery {
  enum Kind {
    /// Adopt the settings of `map`, unless they are older.
    case setMap(MapSettings)
    /// A sample for `MetricsSum`.
    case metrics(withDigests: Bool)
    /// A part of a listing of `map`, in the form of the result of `OperationKind.list`.
    case list(FrameListing)
    /// Lost writes behind the cursor in `prefix`.
    case lost(limit: UInt32)
  }

  /// What precedes the bytes of the arrays in mail.
  private struct Header {
    let kind: Kind
    let asker: Requester
    let counts: (Int, Int, Int)
  }

  let kind: Kind
  var map: [UInt8] = []
  var prefix: [UInt8] = []
  /// Encoded `ListingTerms`.
  var options: [UInt8] = []

  func post(for asker: Requester, to outbox: inout Outbox) {
    let (bytes, stride) = (map + prefix + options, MemoryLayout<Header>.stride)
    let payload = outbox.begin(.query, stride + bytes.count)
    let header = Header(kind: kind, asker: asker, counts: (map.count, prefix.count, options.count))
    payload.storeBytes(of: header, as: Header.self)
    UnsafeMutableRawBufferPointer(start: payload + stride, count: bytes.count).copyBytes(from: bytes)
  }

  static func read(_ payload: UnsafeRawPointer) -> (query: CoreQuery, asker: Requester) {
    let header = payload.load(as: Header.self)
    var next = payload + MemoryLayout<Header>.stride
    func take(_ count: Int) -> [UInt8] {
      defer { next += count }
      return [UInt8](UnsafeRawBufferPointer(start: next, count: count))
    }
    let (map, prefix, options) = header.counts
    return (CoreQuery(kind: header.kind, map: take(map), prefix: take(prefix), options: take(options)), header.asker)
  }
}
