import Basics
import Topology
import Wire

/// A request that takes several steps. It lives on the core where the request arrived, and acts only through its
/// context. Tasks are slow paths, so they are classes.
package protocol RequestTask: AnyObject {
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
  /// Releases the pin after the task has read the result.
  package func receive(_ result: OperationResult, pin: Pin, element: Int, _ context: inout some TaskHost) {
    receive(result, element: element, &context)
    context.release(pin, of: result.value)
  }

  /// Only tasks that sleep implement it.
  package func resume(_ context: inout some TaskHost) { preconditionFailure("\(Self.self) never sleeps") }
  /// Only tasks that stream implement it.
  package func cancel(_ context: inout some TaskHost) { preconditionFailure("\(Self.self) has no stream") }
}

/// A query for one core of this node.
package struct CoreQuery {
  /// What is requested.
  package enum Kind {
    /// Adopt the settings of the encoded `TopologyCommand.setMap` in `options`, unless they are older. The result is
    /// empty if none of the core's partitions was ever written.
    case setMap
    /// A sample for `MetricsSum`.
    case metrics(withDigests: Bool)
    /// The next `GroupScan`.
    case groups(GroupScan.Cursor)
    /// The `DigestTable` of the `DigestSweep`.
    case sweep
    /// A part of a listing of `map`, in the form of the result of `OperationKind.list`.
    case list(FrameListing)
    /// The `RangePage` for the `RangeQuery` in `options`.
    case range(confirmationsTo: ReplyTarget, core: Int)
    /// Lost writes behind the cursor in `prefix`.
    case lost(limit: UInt32)
    /// Adopt the level of `CoreConfiguration.logControl`.
    case reloadLogLevel
    /// An `ActivityReport` for the `SummaryRequest` in `options`.
    case activity
  }

  /// What precedes the bytes of the arrays in mail.
  private struct Header {
    let kind: Kind
    let asker: Requester
    let counts: (Int, Int, Int)
  }

  /// The request and its arguments.
  package let kind: Kind
  package var map: [UInt8] = []
  package var prefix: [UInt8] = []
  /// The encoded arguments of some kinds.
  package var options: [UInt8] = []

  package init(kind: Kind, map: [UInt8] = [], prefix: [UInt8] = [], options: [UInt8] = []) {
    self.kind = kind
    self.map = map
    self.prefix = prefix
    self.options = options
  }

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
