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
  /// The number of cores.
  package var coreCount: Int { shard.coreCount }
  /// The settings of the maps.
  package var maps: MapTable {
    _read { yield keyspace.maps }
  }
  /// The access rules.
  package var access: AccessState { connections.access }
  /// Faults that this core knows of.
  package var health: CoreHealthSample { CoreHealthSample(shard, stalledCores: samples.stalledCores) }
  /// The core of this node that has a partition.
  package func core(of partition: PartitionID) -> Int { shard.core(of: partition) }
  /// Whether too much mail is queued for a core.
  package func isOverloaded(_ core: Int) -> Bool { shard.isOverloaded(core) }
  /// Loads the records of keys into the CPU cache, given their hashes.
  package func prefetchKeys(_ hashes: ArraySlice<UInt64>, isWrite: Bool) {
    shard.prefetchKeys(hashes, isWrite: isWrite)
  }
  /// Throws if a name is not valid for a map.
  package func checkMapName(_ name: RawSpan) throws(Problem) { try shard.checkMapName(name) }
  /// Logs a line, given the members of its JSON object.
  package mutating func log(_ level: LogLevel, _ fields: [UInt8]) { shard.log(level, fields) }

  /// This core's view of the cluster, its routes and its lease.
  package var cluster: ClusterState {
    _read { yield shard.cluster }
  }
  /// This core's links to the other members.
  package var peers: [PeerLink] { links.all.filter { $0.pointee.isWanted }.map(PeerLink.init) }
  /// A link by its index, even if its node is no longer a member.
  package func peer(at link: Int) -> PeerLink { PeerLink(links[link]) }
  /// A node's name, for messages.
  package func label(of node: NodeID) -> String { shard.label(of: node) }
  /// The error for a request that needs a cluster while there is none.
  package var noCluster: Problem { shard.noCluster }
  /// Why the node cannot write; nil if it has a lease or expects one soon.
  package var leaseProblem: Problem? { shard.cluster.hasLease || shard.awaitsLease() ? nil : shard.noLease }
  /// Sends a command to the control plane.
  package mutating func propose(_ command: TopologyCommand) { shard.propose(command) }

  /// Gives a task an id, by which results find it.
  package mutating func register(_ task: any RequestTask) { tasks.add(task) }
  /// Removes a task. Its outstanding results and wake-ups are dropped.
  package mutating func unregister(_ id: UInt32) { tasks.remove(id) }
  /// Whether a task has this id.
  package func isRegistered(_ id: UInt32) -> Bool { tasks[id] != nil }
  /// Resumes a task in the next turn.
  package mutating func wake(_ id: UInt32) { tasks.wake(id) }
  /// Resumes a task at a time (monotonic nanoseconds).
  package mutating func sleep(_ id: UInt32, until time: UInt64) { tasks.sleep(id, until: time) }
  /// Resumes a task within an interval (nanoseconds), together with all others that use it.
  package mutating func retry(_ id: UInt32, within interval: UInt64, now: UInt64) {
    tasks.retry(id, within: interval, now: now)
  }
  /// Resumes a task whenever the next turn happens, and at `time` at the latest.
  package mutating func waitForView(_ id: UInt32, until time: UInt64) { tasks.waitForView(id, until: time) }
  /// The number of tasks in `waitForView`.
  package var tasksWaitingForView: Int { tasks.waitingForView.count }

  /// Nil if the connection was closed.
  package func findConnection(_ id: ConnectionID) -> UnsafeMutablePointer<Connection>? { connections.find(id) }
  /// Appends bytes to a connection's output.
  package mutating func write(_ bytes: RawSpan, to connection: UnsafeMutablePointer<Connection>) {
    connections.write(bytes, to: connection)
  }
  /// Flushes a connection at the end of the turn.
  package mutating func markDirty(_ connection: UnsafeMutablePointer<Connection>) { connections.markDirty(connection) }
  /// Flushes the connection that was written last before all others.
  package mutating func flushFirst(_ id: ConnectionID) { connections.flushFirst(id) }
  /// Counts a response that a task has written itself.
  package mutating func countResponse(_ route: Route, _ status: Status) { shard.metrics.answered(route, status) }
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
  /// Bytes of responses that tasks of this core hold in memory.
  package var collectedBytes: Int {
    _read { yield connections.collectedBytes }
    _modify { yield &connections.collectedBytes }
  }
  /// The memory for large responses.
  package var buffers: BufferBudget {
    _read { yield connections.budget }
    _modify {
      connections.budget.noteFreeMemory(of: shard.store)
      yield &connections.budget
    }
  }
  /// Whether a response of this size may be built now.
  package func hasCapacity(forResponse count: Int) -> Bool {
    connections.hasCapacity(forResponse: count, limit: limits.collectedBytes)
  }
  /// Takes ownership of a heap block that several connections may send.
  package mutating func share(_ block: UnsafeRawBufferPointer, as key: SharedBuffers.Key) -> SharedBuffers.Reference {
    connections.share(block, as: key)
  }
  /// Returns a new reference to a shared block, if it still exists.
  package mutating func retainShared(_ key: SharedBuffers.Key) -> SharedBuffers.Reference? {
    connections.shared.retain(key)
  }
  /// Keeps a value of this core's log in place until `release`.
  package mutating func pin(_ value: UnsafeRawBufferPointer) -> Pin { shard.pin(value) }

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

  /// Sends a large value behind the last chunk of a connection.
  package mutating func attach(
    _ value: UnsafeRawBufferPointer, isInLog: Bool, to connection: UnsafeMutablePointer<Connection>
  ) {
    connections.attach(value, isInLog: isInLog, pin: .none, to: connection.pointee.output.last!, of: connection, &shard)
  }

  /// Releases the pin of a value.
  package mutating func release(_ pin: Pin, of value: UnsafeRawBufferPointer) {
    connections.release(pin, of: value, &shard)
  }

  /// Tells the control plane that a member is permanently lost.
  package mutating func giveUp(_ node: NodeID) { shard.effects.append(.giveUp(node)) }
}
