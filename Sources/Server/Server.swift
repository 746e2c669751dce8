import Basics
import CommandSupport
import ControlPlane
import Engine
import Glibc
import Logging
import Node
import Reactor
import ServerWire
import Topology
import Wire

/// One node: everything that is shared by its cores, made before the first of them starts.
struct Server {
  let settings: ServerSettings

  init(_ settings: ServerSettings) { self.settings = settings }

  /// Runs until a signal says stop; returns after what was in flight is finished.
  func run(
    makeEndpoints: @escaping @Sendable () -> any EndpointService
  ) throws -> (ending: Node.Ending, http: SocketAddress, peer: SocketAddress) {
    let log = LogSink(level: settings.logLevel, isJSON: settings.logsJSON)
    LoggingSystem.bootstrap { _ in LineLogHandler(sink: log) }
    let logger = Logger(label: "kvd")
    for warning in settings.warnings { logger.warning("\(warning)", metadata: ["type": "SETTING"]) }
    SignalSource.ignoreBrokenPipes()
    Heap.returnBlocks(from: settings.budgetPlan.largeBlockBytes)
    let signals = try StopRequest.signals()
    let backend = try ReactorProbe.choose(settings.io)
    let descriptors = DescriptorLimit.raise()
    let connections = connectionLimit(descriptors, logger)
    warnOfMemory(logger)
    let plan = MemoryPlan(memory: settings.memory, settings.layout)
    let memory = try MemoryRegion.reserve(plan.count, hugePages: 0..<(settings.hugePages ? plan.extentsStart : 0))
    let listener = try Listener.listen(on: settings.http, shared: settings.cores > 1)
    let peers = try PeerSockets.listen(settings)
    peers.listener.limitUnsent(to: CoreDriver.unsentOfLink)
    let address = listener.address
    let peerAddress = peers.listener.address
    let shared = SharedState(
      settings: settings, log: log, backend: backend.backend, connectionLimit: connections, makeEndpoints: makeEndpoints
    )
    try shared.prepare(plan, base: memory.base)
    let id = NodeID(high: shared.nodeID.0, low: shared.nodeID.1)
    let control = settings.controlPlane(id: id, http: address, peer: peerAddress)
    shared.publish(ClusterView(control))
    var listeners: [Int: Handover<Listener>] = [:]
    for core in settings.layout.httpCores.dropFirst() {
      listeners[core] = Handover(try Listener.another(like: listener))
    }
    listeners[settings.layout.httpCores.lowerBound] = Handover(listener)
    for core in 1..<max(1, settings.cores) {
      let anotherPeer = try Listener.another(like: peers.listener)
      anotherPeer.limitUnsent(to: CoreDriver.unsentOfLink)
      try shared.start(core: core, http: listeners[core], peer: anotherPeer)
    }
    if settings.cores > 1 { peers.listener.steerBySourcePort(cores: settings.cores) }
    logger.info(
      "starting",
      metadata: [
        "type": "STARTED", "name": "\(settings.name)", "version": "\(productVersion)",
        "io": "\(backend.backend.rawValue)",
        "reason": "\(backend.reason)", "cores": "\(settings.cores)", "memory": "\(settings.memory)",
        "shards": "\(settings.layout.shards)",
      ])
    if settings.access.tokenFile == nil {
      logger.info(
        "anyone who can reach this node can read and write: it has no --token-file", metadata: ["type": "ACCESS"])
    }
    try TokenWatch.start(shared)
    try CertificateWatch.start(shared)
    let disk = try DiskThread(shared, node: id)
    let inventory: OpenedDisk? = try disk?.inventory()
    let node = Node(
      control, settings: settings.node, disk: inventory, seed: .random(in: 0 ... .max), now: Clock.monotonic())
    try ServiceNotifier.start(shared)
    logger.info("listening", metadata: ["http": "\(address)", "peer": "\(peerAddress)"])
    try shared.runFirst(http: listeners[0], peers: peers, node, disk: disk, signals)
    shared.join()
    var ending = node.ending!
    if shared.journal?.close(isHurried: shared.isHurried.load(ordering: .acquiring)) == false {
      logger.error("the journal lacks this node's last changes", metadata: ["type": "JOURNAL"])
      if node.reliesOnJournal { ending = .gaveUp }
    }
    let discarded = shared.keysAtEnd.load(ordering: .acquiring)
    if node.ending == .stopped(discardsData: true), discarded > 0 {
      logger.warning(
        "this is the cluster's last node, so its keys are lost: --data-dir would keep them",
        metadata: ["type": "DISCARDED", "keys": "\(discarded)"])
    }
    logger.info("stopped")
    return (ending, address, peerAddress)
  }
}

/// What a node has on its `--peer` address: connections and datagrams.
struct PeerSockets: ~Copyable {
  let listener: Listener
  let datagrams: DatagramSocket

  /// TCP and UDP on the same port; if any port will do, one that is free for both.
  static func listen(_ settings: ServerSettings) throws -> PeerSockets {
    var attempts = settings.peer.port == 0 ? 20 : 1
    while true {
      let listener = try Listener.listen(on: settings.peer, shared: settings.cores > 1)
      attempts -= 1
      do throws(ReactorError) {
        let datagrams = try DatagramSocket.bind(
          to: listener.address, patience: settings.peer.port == 0 ? 0 : 500_000_000)
        return PeerSockets(listener: listener, datagrams: datagrams)
      } catch {
        guard error.kind == .addressInUse, attempts > 0 else { throw error }
      }
    }
  }
}

extension Server {
  /// Says what will happen if the node may take more memory than the kernel gives it.
  private func warnOfMemory(_ logger: Logger) {
    if settings.budgetPlan.committed > settings.budgetPlan.bound {
      logger.warning(
        "--memory is too small for so many shards: the node may exceed it by more than 15 %; lower --shards",
        metadata: ["type": "MEMORY", "memory": "\(settings.memory)", "needs": "\(settings.budgetPlan.committed)"])
    }
    let bound = MemoryBound.current()
    guard MachineShare.whole(memory: settings.memory) > bound.bytes else { return }
    logger.warning(
      """
      --memory exceeds this process's memory limit: the kernel would kill the node, with its data, before it starts \
      to reject writes
      """,
      metadata: [
        "type": "MEMORY", "memory": "\(settings.memory)", "limit": "\(bound.bytes)", "by": "\(bound.source)",
        "fits": "\(MachineShare.memory(available: bound.bytes))",
      ])
  }

  /// Connections of the node: the limit, as far as descriptors go.
  private func connectionLimit(_ descriptors: DescriptorLimit, _ logger: Logger) -> ConnectionLimit {
    let limit = ConnectionLimit(wanted: settings.limits.connections, files: descriptors.count, cores: settings.cores)
    if limit.served < settings.limits.connections {
      logger.notice(
        "connections are capped below limits.connections by the limit on open files (ulimit -n)",
        metadata: ["connections": "\(limit.served)", "files": "\(descriptors.count)"])
    }
    return limit
  }
}
