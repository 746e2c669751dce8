import Basics
import ControlPlane
import Endpoints
import Engine
import Node
import ServerWire
import Topology
import Wire

/// One simulated process: its `Node`, its cores, and what the server's threads share, with the same order of steps.
final class Machine {
  /// What a core's next turn is told, in order; the bytes are those of the kernel's buffer.
  enum Input {
    case opened(ConnectionID, isPeer: Bool)
    case openedInternally(ConnectionID)
    case attached(ConnectionID, MigratingConnection)
    case bytes(ConnectionID, [UInt8])
    case sent(ConnectionID)
    case ended(ConnectionID)
    case failed(ConnectionID)
    /// `connect` has failed with ECONNREFUSED.
    case refused(ConnectionID)
    case closed(ConnectionID)
    case connected(ConnectionID)
  }

  /// A connection's place in the world.
  struct Socket {
    var generation: UInt32
    /// -1 for an internal connection.
    var pipe: Int
    var side: Int
    /// The core gave it up; its name is free once it has heard that nothing is in flight any more.
    var isClosing = false
    /// The core gave bytes and hasn't heard yet that they have left: it must give no others.
    var isSending = false
  }

  /// What belongs to one core.
  struct Seat {
    var inbox: [Input] = []
    /// What it is told before that, but gets no turn for: sends whose end it doesn't await.
    var unhurried: [Input] = []
    var inboxBytes = 0
    /// Something waits for room in it.
    var isFull = false
    /// When its next turn is, and when it was last.
    var turn = UInt64.max
    /// It takes no turn before this time.
    var busyUntil: UInt64 = 0
    var monitor = CoreMonitor()
    /// When it last ran its monitor.
    var heartbeat: UInt64 = 0
    var adopted = 0
    /// The size of its data that it reported last.
    var storedBytes: Int = 0
    /// A sample that it has to act on in its next turn.
    var pressure: MemoryPressure?
    /// By index of the connection; nil where none is.
    var sockets: [Socket?] = []
    var free: [UInt32] = []
    /// Connections that are about to move to another core.
    var suspended: [ConnectionID] = []
    /// Messages from each other core.
    var mail: [[[UInt8]]]
  }

  let node: Node
  let disk: DiskDriver?
  var exchanges: [Exchange] = []
  private let shards: Int
  let cores: UnsafeMutablePointer<Core>
  let count: Int
  var seats: [Seat]
  private let memory: MemoryBlock
  private let pool: MemoryPool
  /// Nil with a single core.
  let ledger: SimulatedLedger

  /// Partitions that its cores took writes of when they adopted the view last.
  var owned = PartitionSet()

  /// What the cores are told of the cluster, as it was published last.
  var view: ClusterView
  var viewNumber = 1
  var leaseEnd: UInt64 = 0
  var reports: ReportInbox
  var hasUrgentReports = false
  var hasNewFaults = false
  /// The process ends when its cores have drained, or at this time.
  var isStopping = false
  var stopDeadline = UInt64.max
  var generation: UInt32 = 0
  /// Connections that stand or are being made.
  var connections = 0

  init(
    _ node: Node, disk: DiskDriver?, _ options: SimulationOptions, key: BeaconKey?, wall: UInt64, pool: MemoryPool
  ) {
    (self.node, self.disk) = (node, disk)
    let control = node.control
    let count = options.cores
    self.count = count
    shards = options.shards ?? count
    self.pool = pool
    let layout: CoreLayout = CoreLayout(cores: count, shards: shards)
    let plan: MemoryPlan = MemoryPlan(memory: options.memory, layout)
    memory = pool.take(plan.count)
    cores = .allocate(capacity: count)
    seats = (0..<count).map { _ in Seat(mail: [[[UInt8]]](repeating: [], count: count)) }
    view = node.view
    reports = ReportInbox(cores: count)
    var limits: Limits = options.limits
    limits.scaleFailureTimeouts(by: control.id.timeoutScale)
    let engine: EngineConfiguration = EngineConfiguration(
      name: control.identity.name, version: "0.0.0", nodeID: (control.id.high, control.id.low), layout: layout,
      limits: limits, memory: options.memory, eviction: options.eviction, logLevel: .error,
      keys: KeyRing([key]), journal: disk?.journal)
    ledger = SimulatedLedger(BudgetPlan(memory: options.memory, layout, hasJournal: disk?.journal != nil))
    let configurations: [CoreConfiguration] = engine.cores(
      plan, base: memory.base, makeBudget: { SimulatedBudget(bytes: $0) },
      ledger: ledger)
    for (core, var configuration) in configurations.enumerated() {
      configuration.journalBug = options.node.bug
      configuration.storeGeometry = options.storeGeometry
      if let budget: Int = options.turnBudget { configuration.turnBudget = budget }
      #if DEBUG
        configuration.mutation = options.replicationMutation
      #endif
      (cores + core).initialize(to: Core(configuration, wall: wall))
    }
  }

  deinit {
    cores.deinitialize(count: count)
    cores.deallocate()
    pool.give(memory)
  }

  /// The core that has a partition.
  func core(of partition: Int) -> Int {
    count == 1 ? 0 : (0..<count).first { cores[$0].shard.executes(partition) }!
  }

  /// Whether a partition has an owner, and this node is in its synced set.
  func isSynced(_ partition: Int) -> Bool {
    guard let topology = view.topology, let slot = topology.slot(of: view.identity.id) else { return false }
    return topology.partitions[partition].isActive && topology.partitions[partition].synced.contains(slot)
  }

  /// Queues a core's report for the node.
  func report(_ report: CoreReport, core: Int) {
    reports.add(report, core: core)
    if report.isUrgent { hasUrgentReports = true }
  }

  /// Runs a core's monitor.
  func checkHealth(_ core: Int, _ clock: UInt64) {
    seats[core].heartbeat = clock
    let heartbeats = seats.indices.map { seats[$0].heartbeat }
    if cores[core].check(with: &seats[core].monitor, heartbeats: heartbeats) { hasNewFaults = true }
  }

  /// Notes what a core takes writes of.
  func noteOwned(_ core: Int) {
    for partition in Core.partitions(of: core, count: shards) {
      if cores[core].shard.takesWrites(partition) { owned.insert(partition) } else { owned.remove(partition) }
    }
  }

  /// Whether the node would take a write of a partition at a reading of its clock. A core that hasn't heard the news
  /// yet hears it before it does anything else.
  func takesWrites(_ partition: Int, _ clock: UInt64) -> Bool {
    let core = core(of: partition)
    return clock < leaseEnd && seats[core].adopted == viewNumber && cores[core].shard.takesWrites(partition)
  }

  // MARK: Sockets

  /// The name of a new connection of a core.
  func occupy(_ core: Int, pipe: Int, side: Int) -> ConnectionID {
    generation += 1
    connections += 1
    let socket = Socket(generation: generation, pipe: pipe, side: side)
    let index: UInt32
    if let free = seats[core].free.popLast() {
      index = free
      seats[core].sockets[Int(index)] = socket
    } else {
      index = UInt32(seats[core].sockets.count)
      seats[core].sockets.append(socket)
    }
    return ConnectionID(index: index, generation: generation)
  }

  /// Where a connection of a core is; nil when the core gave it up.
  func socket(_ id: ConnectionID, _ core: Int) -> Socket? {
    guard Int(id.index) < seats[core].sockets.count, let socket = seats[core].sockets[Int(id.index)],
      socket.generation == id.generation, !socket.isClosing
    else { return nil }
    return socket
  }

  /// Nothing of a connection is in flight any more.
  func vacate(_ id: ConnectionID, _ core: Int) {
    seats[core].sockets[Int(id.index)] = nil
    seats[core].free.append(id.index)
    connections -= 1
  }
}
