import Basics
import CommandSupport
import ControlPlane
import Engine
import Glibc
import Node
import Reactor
import Synchronization
import TLS
import Topology
import Wire

/// What the cores of a node share: settings, wakers, the way down. Everything else belongs to one core.
final class SharedState: @unchecked Sendable {
  let settings: ServerSettings
  let makeEndpoints: @Sendable () -> any EndpointService
  let buffers: BudgetPlan
  let memoryMonitor: MemoryMonitor
  let log: LogSink
  let backend: Backend
  /// Connections of the node at most, and now.
  let connectionLimit: ConnectionLimit
  let populator = Populator()
  let tls: TLSState
  let connections = Atomic<Int>(0)
  let nodeID: (UInt64, UInt64)
  private(set) var wakers: [Waker] = []
  private(set) var journal: JournalThread?
  /// Set once by the core that gets the signal.
  let isStopping = Atomic<Bool>(false)
  /// Cores that have nothing left in flight; all leave together, since each may still serve the others.
  let drained = Atomic<Int>(0)
  /// What the control plane knows, and a number that changes with it: what a core compares at the start of a turn.
  let viewNumber = Atomic<UInt64>(0)
  private let view = Mutex<ClusterView?>(nil)
  /// New tokens, and how often there were any.
  private let access = Mutex<(table: AccessTable, number: Int)?>(nil)
  let clock = SharedClock()
  let reports: CoreReports
  let health: CoreHealth
  let placement: CorePlacement
  let transfers: ConnectionExchange
  /// Core 0's ends of new internal connections.
  private let internalConnections = Mutex<[Int32]>([])
  /// The node ends at once: what is in flight isn't finished.
  let isHurried = Atomic<Bool>(false)
  /// The keys that the cores had when they ended.
  let keysAtEnd = Atomic<Int>(0)

  // Written before the first thread starts, taken by the thread that owns them.
  private var posts: [CorePost] = []
  private var base: UnsafeMutableRawPointer?
  private var configurations: [CoreConfiguration] = []
  private var threads: [Handover<Thread>] = []

  init(
    settings: ServerSettings, log: LogSink, backend: Backend, connectionLimit: ConnectionLimit,
    makeEndpoints: @escaping @Sendable () -> any EndpointService
  ) {
    self.settings = settings
    self.makeEndpoints = makeEndpoints
    buffers = settings.budgetPlan
    memoryMonitor = MemoryMonitor(memory: settings.memory, asksKernel: settings.limits.sampleMemory != 0)
    self.log = log
    tls = TLSState(settings.tls.certificates?.context)
    self.backend = backend
    self.connectionLimit = connectionLimit
    reports = CoreReports(cores: settings.cores)
    health = CoreHealth(cores: settings.cores)
    placement = CorePlacement(cores: settings.cores)
    transfers = ConnectionExchange(cores: settings.cores)
    var random = SystemRandomNumberGenerator()
    let id = NodeID(high: random.next(), low: random.next()).withTimeoutScale(settings.cluster.timeoutScale)
    nodeID = (id.high, id.low)
  }

  /// Makes wakers, mailboxes and the cores' configurations.
  func prepare(_ plan: MemoryPlan, base: UnsafeMutableRawPointer) throws {
    self.base = base
    if settings.hugePages { try populator.start(base) }
    let count = settings.cores
    for _ in 0..<count { wakers.append(try Waker()) }
    if settings.dataDirectory != nil {
      journal = try JournalThread(wakers: Array(wakers.prefix(settings.layout.shards)), memory: settings.memory)
    }
    let doorbells: [Doorbell] = wakers.map(\.doorbell)
    let posts = (0..<count).map { CorePost(core: $0, doorbells: doorbells) }
    for to in 0..<count {
      for from in 0..<count where from != to {
        Mailbox.make(capacity: settings.limits.mailbox * 2, resident: buffers.mailBytes).split { writer, reader in
          posts[from].add(writer: writer, to: to)
          posts[to].add(reader: reader, from: from)
        }
      }
    }
    self.posts = posts
    var limits = settings.limits
    limits.connections = connectionLimit.served
    let page = BrowserPage.dashboard()
    let keys = KeyRing(settings.cluster.keys.map { $0.map(BeaconKey.init(secret:)) })
    let engine: EngineConfiguration = EngineConfiguration(
      name: settings.name, version: productVersion, nodeID: nodeID, layout: settings.layout, limits: limits,
      memory: settings.memory, eviction: settings.eviction, logLevel: settings.logLevel, keys: keys, journal: journal)
    let cores: [CoreConfiguration] = engine.cores(
      plan, base: base, makeBudget: { AtomicMemoryBudget(bytes: $0) },
      ledger: LockedLedger(buffers, wakers: wakers))
    for var configuration in cores {
      configuration.page = page
      configuration.residentBytes = { residentBytesOfProcess() }
      configuration.logControl = log
      configuration.access = settings.access.table
      configuration.externalMetrics = { [tls, placement, transfers, hasTLS = settings.tls.isEnabled] in
        placement.metricsText() + transfers.metricsText() + (hasTLS ? tls.metricsText() : "")
      }
      configurations.append(configuration)
    }
  }

  var connectionPlan: ConnectionPlan {
    ConnectionPlan(
      shards: settings.layout.shards, threads: placement.threads,
      shardWeight: transfers.shardWeight.load(ordering: .relaxed))
  }

  /// Gives bytes of the reservation back to the kernel.
  func discard(_ range: Range<Int>) { MemoryRegion.discard(base!, range) }

  /// Starts a core's thread.
  func start(core: Int, http: Handover<Listener>?, peer: consuming Listener) throws {
    let peer = Handover(peer)
    let thread = try Thread.start(name: "kvd-core-\(core)") { [self] in
      do {
        var driver = try makeDriver(core)
        driver.listen(http: http, peer: peer.take())
        LoopThread.run(driver, self)
      } catch {
        writeError("kvd: core \(core): \(error)\n")
        exit(1)
      }
    }
    threads.append(Handover(thread))
  }

  /// Runs the first core on this thread; it also gets the signals.
  func runFirst(
    http: Handover<Listener>?, peers: consuming PeerSockets, _ node: Node, disk: DiskThread?,
    _ signals: borrowing SignalSource
  ) throws {
    var driver = try makeDriver(0)
    driver.add(signals)
    let peer = peers.listener
    try driver.take(node, disk: disk, peers.datagrams)
    driver.listen(http: http, peer: peer)
    LoopThread.run(driver, self)
  }

  /// Waits for the other cores.
  func join() {
    for thread in threads { thread.take().join() }
    threads = []
  }

  /// Makes a view the one that all cores take.
  func publish(_ view: ClusterView) {
    self.view.withLock { $0 = view }
    viewNumber.add(1, ordering: .acquiringAndReleasing)
  }

  /// Has all cores take new tokens. They look for them when they look for a view, so that it costs them nothing more.
  func publish(_ table: AccessTable) {
    access.withLock { $0 = (table, ($0?.number ?? 0) + 1) }
    viewNumber.add(1, ordering: .acquiringAndReleasing)
    for waker in wakers { waker.wake() }
  }

  /// Has all cores use a new certificate, in the same way.
  func publish(_ context: TLSContext) {
    tls.serverContext.withLock { $0 = context }
    viewNumber.add(1, ordering: .acquiringAndReleasing)
    for waker in wakers { waker.wake() }
  }

  /// The newest tokens, if a core has taken fewer than there were, and how many it has then.
  func newestAccess(after number: inout Int) -> AccessTable? {
    access.withLock { access in
      guard let access, access.number > number else { return nil }
      number = access.number
      return access.table
    }
  }

  /// The newest view and its number; nil before the first.
  func newestView() -> (view: ClusterView, number: UInt64)? {
    view.withLock { view in view.map { ($0, viewNumber.load(ordering: .acquiring)) } }
  }

  /// Passes a report of a core to the node.
  func report(_ report: CoreReport, core: Int) {
    reports.add(report, core: core)
    if core != 0, report.isUrgent { wakers[0].wake() }
  }

  /// Whether a core has something urgent for the node.
  @inline(__always) var hasReports: Bool {
    reports.isUrgent.load(ordering: .relaxed) || health.hasNews.load(ordering: .relaxed)
  }

  /// What the cores have reported since the last call.
  func takeReports() -> [CoreReport] { reports.take() + (health.take().map { [.faults($0)] } ?? []) }

  /// Has core 0 serve a connected socket.
  func connectInternally(_ descriptor: Int32) {
    internalConnections.withLock { $0.append(descriptor) }
    wakers[0].wake()
  }

  func takeInternalConnections() -> [Int32] { internalConnections.withLock { exchange(&$0, with: []) } }

  /// Has all cores finish what is in flight and end; for core 0, in whose turn they are told.
  func stop(core: Int) {
    guard !isStopping.exchange(true, ordering: .acquiringAndReleasing) else { return }
    placement.freeze()
    wakeOthers(than: core)
  }

  /// Wakes every core but one.
  func wakeOthers(than core: Int) {
    for (index, waker) in wakers.enumerated() where index != core { waker.wake() }
  }

  private func makeDriver(_ core: Int) throws -> CoreDriver {
    var options = LoopOptions(backend: backend)
    options.allowsFallback = settings.io == .auto
    options.connections = connectionLimit.served
    options.fullSizedBuffers = max(4, buffers.receiveBytes / options.receiveBytes)
    return try CoreDriver(
      shared: self, post: posts[core], configuration: configurations[core], options: options, waker: wakers[core])
  }
}

/// Hands a value that can't be copied to another owner, once.
final class Handover<Value: ~Copyable & Sendable>: @unchecked Sendable {
  private var value: Value?

  init(_ value: consuming Value) { self.value = consume value }

  /// The value; asked for once.
  func take() -> Value {
    guard let taken = value.take() else { preconditionFailure("handed over twice") }
    return taken
  }
}
