import Basics
import ServerWire
import Topology
import Wire

/// What a task can see and do. `Core` provides it; tests provide their own.
package protocol TaskContext: ~Copyable {
  // MARK: The parts of the core

  /// The partitions, the log and the way to the control plane.
  var shard: Shard { get set }
  /// Schedules the tasks.
  var tasks: Tasks { get set }
  /// The clients and their output.
  var connections: Connections { get set }

  // MARK: Time and memory

  /// The clocks, random numbers and scratch memory of the current turn.
  var turn: Turn { get set }
  /// The cluster time in milliseconds, and the monotonic clock in nanoseconds and milliseconds.
  var wall: UInt64 { get }
  var monotonic: UInt64 { get }
  var monotonicMilliseconds: UInt64 { get }
  /// How close the process is to its memory bound.
  var memoryPressure: MemoryPressure.Level { get }

  // MARK: The node

  /// The settings of this core.
  var configuration: CoreConfiguration { get }
  var limits: Limits { get }
  /// This core's number.
  var index: Int { get }
  /// Whether the node is stopping.
  var isShuttingDown: Bool { get }
  /// The settings of the maps.
  var maps: MapTable { get }
  /// Faults that this core knows of.
  var health: CoreHealthSample { get }
  /// The state that tasks share.
  var endpoints: any EndpointService { get }

  // MARK: The cluster

  /// This core's view of the cluster, its routes and its lease.
  var cluster: ClusterState { get }
  /// This core's links to the other members.
  var peers: [PeerLink] { get }
  /// A link by its index, even if its node is no longer a member.
  func peer(at link: Int) -> PeerLink

  // MARK: Output

  /// Stops or continues parsing a client's later requests.
  mutating func setHeld(_ isHeld: Bool, _ client: ConnectionID)

  /// Counts a failed operation of a batch, and lists it in `/v1/top`; the batch itself gets 200.
  mutating func recordFailure(
    _ result: OperationResult, on target: RequestTarget, inBatchOf client: ConnectionID, since start: UInt64)

  // MARK: Operations and responses

  /// Where an operation is executed, as `Destination.rawValue`.
  func destination(of operation: UnsafePointer<Operation>) -> Int

  /// Has an operation executed. Returns its result, or nil if that goes to `target` later.
  mutating func submit(
    _ operation: UnsafePointer<Operation>, at destination: Destination,
    over connection: UnsafeMutablePointer<Connection>?,
    mayQueue: Bool, _ target: (inout Self) -> ReplyTarget
  ) -> OperationResult?

  /// Executes plain gets and puts of a batch on this core, and adds their results. The cursor stops at the first
  /// operation that needs `submit`.
  ///
  /// - Parameters:
  ///   - limit: the most bytes that a value may bring the results to.
  ///   - pauseAfter: the bytes of results beyond which it stops.
  mutating func runFastPath(
    _ items: borrowing BatchItems, _ cursor: inout BatchCursor, upTo end: Int,
    from client: UnsafeMutablePointer<Connection>, addingTo results: inout BatchResults, limit: Int, pauseAfter: Int)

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
  /// The same for an HTTP client, with `ResponseHead.valueFields`.
  mutating func finish(_ target: ReplyTarget, _ result: OperationResult, pin: Pin, fields: String)

  /// Whether fewer than `Limits.waitingAnswers` operations are pending.
  var mayPostpone: Bool { get }
  /// An operation that is pending on this core, and a way to end it.
  func pending(_ token: WaitToken) -> PostponedOperation?
  mutating func complete(_ token: WaitToken, _ result: OperationResult, pin: Pin)

  /// Sends a large value behind the last chunk of a connection. Takes over its pin. Without one, it is copied
  /// unless it is in this core's log.
  mutating func attach(
    _ value: UnsafeRawBufferPointer, isInLog: Bool, pin: Pin, to connection: UnsafeMutablePointer<Connection>)
  mutating func release(_ pin: Pin, of value: UnsafeRawBufferPointer)
}

/// A context, which need not be copyable.
package typealias TaskHost = TaskContext & ~Copyable

extension TaskContext where Self: ~Copyable {
  /// Why the node cannot write; nil if it has a lease or expects one soon.
  package var leaseProblem: Problem? { shard.cluster.hasLease || shard.awaitsLease() ? nil : shard.noLease }

  /// Counts a response that a task has written itself.
  package mutating func countResponse(_ route: Route, _ status: Status) { shard.metrics.answered(route, status) }

  /// Whether a response of this size may be built now.
  package func hasCapacity(forResponse count: Int) -> Bool { connections.hasCapacity(forResponse: count) }

  /// Submits an operation of the node itself, which counts against no client's share.
  package mutating func submit(_ operation: Operation, replyTo target: ReplyTarget) -> OperationResult? {
    withUnsafePointer(to: operation) { operation in
      submit(operation, at: Destination(rawValue: destination(of: operation)), over: nil, mayQueue: false) { _ in target
      }
    }
  }

  /// Visits the decoded parameters of a request's query.
  ///
  /// - Parameter allowsRepeats: whether a parameter may come again with another value.
  package mutating func readQuery(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, allowsRepeats: Bool = false,
    _ body: (inout Self, UnsafeRawBufferPointer, UnsafeRawBufferPointer) throws(Problem) -> Void
  ) throws(Problem) {
    guard head.pointee.hasQuery else { return }
    var query = QueryReader(head, bytes, allowsRepeats: allowsRepeats, &turn.scratch)
    while let (name, value) = try query.next(&turn) { try body(&self, name, value) }
  }

  /// The error for an unknown query parameter. It names the parameter and lists the known ones.
  package mutating func unknownParameter(_ name: UnsafeRawBufferPointer, known: String) -> Problem {
    turn.unknownParameter(name, known: known)
  }
}

/// The state of a link to another node.
package struct PeerLink {
  /// The index that `TaskContext.relay` takes, and the node at the other end.
  package let index: Int
  package let node: NodeID
  package let state: Link.State
  /// Whether the node is a member, and the link can carry operations.
  package let isUp: Bool

  init(_ link: UnsafeMutablePointer<Link>) {
    (index, node, state) = (link.pointee.index, link.pointee.node, link.pointee.state)
    isUp = link.pointee.isWanted && state == .up
  }
}

/// Faults that one core knows of.
package struct CoreHealthSample {
  /// The other cores that have stopped taking turns.
  package let stalledCores: [Int]
  /// The names of the nodes that are out of memory.
  package let fullNodes: [String]

  init(_ shard: borrowing Shard, stalledCores: [Int]) {
    self.stalledCores = stalledCores
    var names: [String] = []
    for node in shard.fullNodes.current(now: shard.monotonicMilliseconds) { names.append(shard.label(of: node)) }
    fullNodes = names
  }
}
