import Basics
import ServerWire
import Topology
import Wire

extension Core: TaskContext {
  /// The clocks, random numbers and scratch memory of the current turn.
  package var turn: Turn {
    _read { yield shard.turn }
    _modify { yield &shard.turn }
  }

  /// The settings of this core.
  package var configuration: CoreConfiguration { shard.configuration }
  /// The settings of the maps.
  package var maps: MapTable {
    _read { yield keyspace.maps }
  }
  /// Faults that this core knows of.
  package var health: CoreHealthSample { CoreHealthSample(shard, stalledCores: samples.stalledCores) }
  /// This core's view of the cluster, its routes and its lease.
  package var cluster: ClusterState {
    _read { yield shard.cluster }
  }
  /// This core's links to the other members.
  package var peers: [PeerLink] { links.all.filter { $0.pointee.isWanted }.map(PeerLink.init) }
  /// A link by its index, even if its node is no longer a member.
  package func peer(at link: Int) -> PeerLink { PeerLink(links[link]) }
  /// Counts a failed operation of a batch, and lists it in `/v1/top`; the batch itself gets 200.
  package mutating func recordFailure(
    _ result: OperationResult, on target: RequestTarget, inBatchOf client: ConnectionID, since start: UInt64
  ) {
    shard.metrics.answered(.batch, result.status)
    guard let connection = connections.find(client) else { return }
    shard.record(result, .batch, nanoseconds: monotonic &- start, on: connection, hasKey: !target.name.isEmpty) {
      target
    }
  }
  /// Stops or continues parsing a client's later requests.
  package mutating func setHeld(_ isHeld: Bool, _ client: ConnectionID) {
    guard let connection = connections.find(client), connection.pointee.state == .open else { return }
    guard isHeld else { return connections.dequeue(connection) }
    connections.block(connection, &shard)
    connection.pointee.isQueued = true
  }

  /// Whether another operation may wait.
  package var mayPostpone: Bool { operations.postponed.count < limits.waitingAnswers }

  /// An operation that is pending on this core.
  package func pending(_ token: WaitToken) -> PostponedOperation? { operations.postponed.find(token)?.pointee }

  /// Responds at the end of the connection's output.
  package mutating func respond(_ request: BatchEntry, _ result: OperationResult, pin: Pin) {
    withUnsafePointer(to: request) { respond(request.connection, $0, result, pin: pin) }
  }

  /// Reserves the position of a later response.
  package mutating func openGap(_ request: BatchEntry) -> ReplyTarget {
    let gap = withUnsafePointer(to: request) { responses.openGap(request.connection, $0, &connections, &shard) }
    request.withKey { gap.keep($0) }
    return .http(request.connection.pointee.id, gap: gap)
  }

  /// Responds to an HTTP client with further header fields.
  package mutating func finish(_ target: ReplyTarget, _ result: OperationResult, pin: Pin, fields: String) {
    guard case .http(let id, let gap) = target else { preconditionFailure("only HTTP has fields") }
    Array(fields.utf8).withUnsafeBytes {
      responses.fill(gap, of: id, with: result, pin: pin, fields: $0, &connections, &shard)
    }
  }

  /// Sends a large value behind the last chunk of a connection.
  package mutating func attach(
    _ value: UnsafeRawBufferPointer, isInLog: Bool, pin: Pin, to connection: UnsafeMutablePointer<Connection>
  ) {
    connections.attach(value, isInLog: isInLog, pin: pin, to: connection.pointee.output.last!, of: connection, &shard)
  }

  /// Releases the pin of a value.
  package mutating func release(_ pin: Pin, of value: UnsafeRawBufferPointer) {
    connections.release(pin, of: value, &shard)
  }

  /// Tells the control plane that a member is permanently lost.
  package mutating func giveUp(_ node: NodeID) { shard.effects.append(.giveUp(node)) }
}
