import Basics
import ServerWire
import Topology
import Wire

/// One core's whole server, pure: received bytes, mail and time go in, effects come out.
///
/// A turn is: `beginTurn`, then any number of `opened`, `receive`, `ended`, `failed`, `sent`, `closed` and
/// `receiveMail`, then `endTurn`; the owner carries out `effects` and posts the outboxes. Received bytes must stay
/// unchanged until `endTurn` returns. Requests are gathered into a batch of up to `RequestBatch.capacity`: each is
/// parsed and its key hashed and its table slot prefetched as it comes; when the batch runs, all records are prefetched
/// and then each is answered, so that cache and TLB misses of independent requests overlap.
package struct Core: ~Copyable {
  /// The state that the parts share, and the effects of the turn.
  package var shard: Shard
  var replicator = Replicator()
  var keyspace = Keyspace()
  /// Operations that wait.
  var operations = OperationState()
  /// The sockets' state.
  package var connections: Connections
  /// The HTTP requests that are taken together.
  var requests = RequestBatch()
  var responses = ResponseWriter()
  /// The same of the binary protocol.
  var frames: FrameBatch
  var replies = ReplyWriter()
  /// Connections to other nodes.
  package var links = LinkTable()
  package var tasks = Tasks()
  /// Serves the HTTP API beyond keys.
  package let endpoints: any EndpointService
  let endpointTable: EndpointTable
  var samples = CoreSamples()
  var journal: ShardJournal
  /// How the node goes down; see `Core+Shutdown`.
  var shutdown = Shutdown()

  /// Makes a core; `wall` is the time of its first turn, as that of `beginTurn`.
  package init(_ configuration: CoreConfiguration, endpoints: any EndpointService, wall: UInt64) {
    self.endpoints = endpoints
    endpointTable = endpoints.table
    shard = Shard(configuration)
    journal = ShardJournal(shard)
    connections = Connections(
      capacity: configuration.limits.connections + 1024,
      memory: CoreLedger(
        configuration.plan, core: configuration.index, shared: configuration.ledger,
        bufferLimit: configuration.limits.collectedBytes))
    connections.access = AccessState(configuration.access)
    frames = FrameBatch(frame: configuration.limits.frame)
  }

  /// This core's number, and how many share the node.
  @inline(__always) package var index: Int { shard.configuration.index }
  @inline(__always) package var limits: Limits { shard.configuration.limits }
  /// As of this turn: the time by which values expire, in milliseconds since 1970 (see `ClusterClock`), and the
  /// monotonic clock in nanoseconds and milliseconds.
  @inline(__always) package var wall: UInt64 { shard.turn.wall }
  @inline(__always) package var monotonic: UInt64 { shard.turn.monotonic }
  @inline(__always) package var monotonicMilliseconds: UInt64 { shard.turn.monotonic / 1_000_000 }

  /// Whether each answer tells its client to go on elsewhere, so that no request is under way to a node that stops.
  @inline(__always) var isWindingDown: Bool { isShuttingDown || shard.cluster.isLeaving }
  /// Connections that were opened and not yet closed.
  package var openConnections: Int { connections.open }
  /// What the control plane sent and received, on the core that runs it.
  package var datagrams: DatagramCounts {
    get { samples.datagrams }
    set { samples.datagrams = newValue }
  }

  /// What is wrong with the state of any module; nil if nothing is.
  package func checkInvariants() -> String? {
    shard.store.checkInvariants() ?? shard.cluster.checkInvariants()
      ?? replicator.checkInvariants(shard)
      ?? operations.checkInvariants() ?? connections.checkInvariants() ?? links.checkInvariants()
      ?? keyspace.checkInvariants() ?? tasks.checkInvariants() ?? endpoints.checkInvariants(self)
  }

  /// Whether this core has a log, keys or saved results of one of its partitions.
  package func holdsData(of partition: Int) -> Bool { replicator.holdsData(of: partition, shard, keyspace.results) }

  /// The block of partitions that belongs to a core: contiguous, as equal as can be.
  package static func partitions(of core: Int, count: Int) -> Range<Int> {
    Shard.partitions(of: core, count: count)
  }

  // MARK: The turn

  /// Starts a turn at this time.
  ///
  /// - Parameters:
  ///   - wall: the time by which values expire, in milliseconds since 1970; see `ClusterClock`.
  ///   - lease: until when, by the monotonic clock, the node may act as the owner of what it owns.
  ///   - date: what the machine's own clock says, for the Date of answers, if that is another time.
  ///   - longestTurn: the most processor time that a turn has taken, in nanoseconds; for the metrics.
  package mutating func beginTurn(
    wall: UInt64, monotonic: UInt64, lease: UInt64 = .max, date now: UInt64? = nil, longestTurn: UInt64 = 0
  ) {
    shard.turn.wall = wall
    shard.turn.monotonic = monotonic
    shard.turn.stalls.resume(now: monotonic)
    if shard.turn.startedAt == nil { shard.turn.startedAt = monotonic }
    let second = (now ?? wall) / 1000
    if second != shard.turn.dateSecond {
      shard.turn.dateSecond = second
      Text.writeHTTPDate(unixSeconds: Int64(second), to: shard.turn.date.assumingMemoryBound(to: UInt8.self))
      responses.plainHead.setDate(shard.turn.date)
    }
    shard.turn.messages.reset()
    shard.turn.streamBudget = Turn.streamBytes
    shard.turn.budget.begin(size: shard.configuration.turnBudget)
    shard.turn.inputBudget.begin(size: shard.configuration.turnBudget)
    shard.store.growthWork = 0
    shard.metrics.count(.turns)
    shard.metrics.longestTurn = longestTurn
    shard.store.updateQuota()
    renewLease(until: lease)
    shard.turn.clockLag.observe(
      cluster: wall, machine: now ?? wall, monotonic: monotonic / 1_000_000, hasLease: hasLease)
    if !shard.store.leases.isEmpty, !shard.isReplicated { shard.store.leases.noteTurn(now: wall) }
  }

  /// Ends the turn: answers what was gathered, does what is due, and hands everything over that leaves.
  ///
  /// - Parameter hasMoreInput: whether input for the next turn is waiting already; see `LinkCork`.
  package mutating func endTurn(hasMoreInput: Bool = false) {
    runBatch()
    turnResources()
    turnConnections()
    if isShuttingDown { shutdown.waits.expedite(&operations, &shard) }
    turnOperations()
    if journal.isSyncing { turnSyncs() }
    links.cork.begin(hasMoreInput: hasMoreInput && !isShuttingDown)
    if shard.isReplicated { turnReplication() }
    if !links.all.isEmpty { turnLinks() }
    if isShuttingDown && !closesIdle { lookForLast() }
    turnStore()
    if replies.hasAcks {
      runBatch()
      replies.writeAcks(&connections, &shard)
    }
    replies.sealReply(&connections, &shard)  // what was answered since the batch; a flush would leave it behind
    flushDirty()
    if !connections.borrowers.isEmpty { connections.lendToBorrowers(&shard) }
    if journal.isEnabled { journal.endTurn(&keyspace, &replicator, &shard) }
    balanceMemory()
    if shard.partitions.isEmpty { UsageRelay.endTurn(&shard) }
  }

  /// Answers the requests that were gathered, in their order.
  @inline(__always)
  mutating func runBatch() {
    if requests.count > 0 { runFullBatch() }
    if frames.count > 0 || replies.isOpen { runFrameBatch() }
  }

  /// Whether the turn answered requests, so that their latency wants the time at its end.
  package var wantsTurnEnd: Bool { shard.metrics.hasTurn }

  /// Notes the latency of this turn's answers: monotonic nanoseconds after its sends were handed over.
  package mutating func turnEnded(monotonic end: UInt64) {
    shard.metrics.endTurn(nanoseconds: end &- monotonic)
    if end >= monotonic &+ shard.activity.threshold { shard.recordSlowTurn(nanoseconds: end &- monotonic) }
  }

  /// When the core wants a turn even if nothing happens: monotonic nanoseconds, `.max` for never.
  package var deadline: UInt64 {
    if shard.turn.hasMaintenance { return 0 }
    var next = min(connections.deadline, tasks.deadline, operations.deadline(now: monotonic))
    next = min(
      min(next, min(journal.deadline, shard.store.trims.deadline)), min(shard.usage.deadline, samples.deadline))
    if tasks.areInUse { next = min(next, endpoints.deadline) }
    next = min(
      next, replicator.deadline, links.deadline, keyspace.deadline, shard.cluster.waitDeadline, shutdown.deadline)
    let expiry = min(shard.store.nextExpiry, shard.store.nextIdleLook)
    if expiry != .max {
      // A time to live may outlast what nanoseconds can count (584 years): a day at a time is soon enough to look
      // again.
      let longest: UInt64 = shard.store.leases.isEmpty || shard.isReplicated ? 86_400_000 : LeaseGrace.turnInterval
      let wait = min(expiry > wall ? expiry - wall : 0, longest)
      next = min(next, monotonic + (wait + 1) * 1_000_000)
    }
    return next
  }
}
