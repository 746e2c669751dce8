import Basics
import ControlPlane
import Engine
import KVClientCore
import Node
import ServerWire
import Topology
import Wire

/// What one run of the simulator does. Every option can be drawn from a seed: swarm testing (Groce et al., "Swarm
/// Testing", 2012) finds more by leaving some kinds of fault out of each run than by always having all of them.
package struct SimulationOptions: Sendable {
  /// What everything is drawn from.
  package var seed: UInt64
  /// Hosts that start at the beginning, and those that start later.
  package var hosts = 5
  package var latecomers = 0
  /// Simulated seconds of the phase with faults.
  package var seconds: UInt64 = 60
  package var settings = ClusterSettings()
  /// What a seed of the mixed mode has enabled; nil in the focused modes.
  package var features: Set<Feature>?

  // Chances in thousandths for each datagram.
  /// Lost.
  package var loss = 0
  /// Sent twice.
  package var duplication = 0
  /// Changed on the way.
  package var corruption = 0
  /// Followed by an old one.
  package var replay = 0
  /// Followed by one that an outsider made: see `Forgery`.
  package var forgery = 0
  /// Delays in microseconds; one datagram in a hundred takes up to `tail`, which reorders.
  package var delay: ClosedRange<UInt64> = 50...500
  package var tail: UInt64 = 500

  /// Milliseconds between faults on the mean; 0 for none.
  package var partitions: UInt64 = 0
  package var clogs: UInt64 = 0
  package var strandings: UInt64 = 0
  package var crashes: UInt64 = 0
  package var massacres: UInt64 = 0
  package var rolls: UInt64 = 0
  package var pauses: UInt64 = 0
  package var slowness: UInt64 = 0
  package var jumps: UInt64 = 0
  package var leaves: UInt64 = 0
  package var writes: UInt64 = 0
  /// Clocks run up to this many millionths too fast or too slow.
  package var drift = 0
  /// Calendars are up to so many milliseconds ahead of each other.
  package var skew: UInt64 = 0
  /// The nodes share a key; outsiders don't have it.
  package var isKeyed = false
  /// Every node is told of all hosts (`--join`): none founds a cluster that hears no majority of them. Their names may
  /// have no addresses during the first seconds after its start.
  package var namesAll = false
  /// Hosts can't hear each other all when they start.
  package var startsPartitioned = false
  /// Crashes may take a majority: nothing is promised about life then, but all about safety.
  package var mayLoseMajority = false

  /// Each host's zone, empty for a host without one; no entries for a cluster without zones.
  package var zones: [String] = []
  /// Whether whole zones fail while nodes join and leave: see `ZoneOutages`.
  package var losesZones = false
  /// The one fault of a run that checks failover: see `PartialFault`.
  package var partialFault: PartialFault.Kind?
  /// Whether nothing happens but joins, so that every request to a ready node must succeed.
  package var onlyJoins = false

  // Whole nodes.
  /// Cores of each node; 0 for nodes that are a control plane and nothing else.
  package var cores = 0
  /// How many of them have partitions; nil for all. If set, mail also leaves in the middle of random turns, as it does
  /// between cores that share a thread.
  package var shards: Int?
  /// Whether HTTP connections move to another core after every response.
  package var movesConnections = false
  /// Whether half of the turns are told that more input is waiting; see `LinkCork`.
  package var corksLinks = false
  package var limits = SimulationOptions.limits
  package var node = NodeSettings()
  /// `--memory` in bytes, and `--evict`.
  package var memory: Int = 16 << 20
  package var eviction: Eviction = .none
  /// Whether the run stops and starts a cluster with data directories, instead of drawing faults.
  package var restartsCluster = false
  /// Whether that run is `World.runMistakenRecovery` instead.
  package var splitsCluster: Bool = false
  /// Whether it is `World.runMissedPause`.
  package var pausesMajority: Bool = false
  /// Whether it is `World.runWrongClock`.
  package var hasWrongClock: Bool = false
  /// Whether it is `World.runSingleFailure`.
  package var failsOneNode: Bool = false
  /// Their nodes have journals. Without them they save snapshots only, as with members of 0.3.0.
  package var hasJournals = false
  /// The sizes at which stores split their tables, indexes and segments.
  package var storeGeometry = StoreGeometry.standard
  /// See `CoreConfiguration.turnBudget`; nil for its default.
  package var turnBudget: Int?
  /// Clients, the milliseconds one of them rests on the mean, and keys that they use.
  package var clients = 4
  package var think: UInt64 = 20
  package var keys = 10
  /// Keys of a map in mode `cache`, and keys whose values expire.
  package var cachedKeys = 0
  package var mortalKeys = 0
  /// Ordered logs.
  package var logs = 0
  /// Clients that watch keys, and programs that use the client library.
  package var watchers = 0
  package var libraries = 0
  /// Chance in thousandths of a request that is a batch, and of a read that names the newest revision its client saw.
  package var batches = 0
  package var stickiness = 0
  /// The same of one that is an atomic batch.
  package var transfers = 0
  /// Keys that one more client writes to a single partition (`BulkLoad`). They are the first in hash order of
  /// `bulkSpread` times as many, as at the start of a large snapshot.
  package var bulkKeys = 0
  package var bulkSpread = 1
  /// Whether `read=linearizable` is held to its word; otherwise only to what was ever written.
  package var strictReads = true
  /// Nanoseconds until a core's turn at most, once there is something to do.
  package var turn: UInt64 = 20_000
  /// Nanoseconds for which a core is busy after it has adopted a new view.
  package var adoptionTime: UInt64 = 0
  /// Chance in thousandths of a value that is long, and of a piece of a stream between nodes that is changed or cut.
  package var longValues = 0
  package var streamCorruption = 0
  /// Milliseconds between breaks of connections on the mean; 0 for none.
  package var breaks: UInt64 = 0
  /// The same of times during which clients can't reach a node.
  package var seclusions: UInt64 = 0
  /// The same of ambushes, and of which kind they are; nil for any.
  package var ambushes: UInt64 = 0
  var ambush: Int?
  /// Chance in thousandths that a partition stops only UDP, or only TCP; that a crash takes the whole host, whose
  /// connections stay half open; and that a pause comes between what a turn did and what it says.
  package var oddPartitions = 0
  package var darkness = 0
  package var pausesInTurns = 0

  #if DEBUG
    /// A planted bug, for tests of the checkers.
    package var replicationMutation: ReplicationMutation? {
      didSet { if replicationMutation == .choosesEarly { settings.mutation = .choosesEarly } }
    }
    /// The same of one in the client library.
    package var clientMutation: ClientMutation?
  #endif

  /// A node's limits, with tables for fewer connections.
  package static var limits: Limits {
    var limits = Limits()
    limits.connections = 500
    return limits
  }

  /// Chance in thousandths that one host doesn't come back when the faults end.
  package var sacrifice = 400

  package init(seed: UInt64) {
    self.seed = seed
    // Nodes fail many times in a short run, and the run would end with a minute of waiting for them.
    settings.maximumReturnDelay = 2000 * ClusterSettings.millisecond
  }

  /// Options drawn from a seed.
  package static func swarm(_ seed: UInt64) -> SimulationOptions {
    var options = SimulationOptions(seed: seed)
    var chance = Chance(seed: seed ^ 0x5EED)
    options.hosts = [1, 2, 3, 3, 4, 5, 5, 5, 6, 7, 9][chance.below(11)]
    options.latecomers = chance.permille(400) ? 1 + chance.below(3) : 0
    options.settings.expect = chance.permille(500) ? 1 : 1 + chance.below(options.hosts)
    options.settings.evictAfter = [2_000, 5_000, 10_000, 30_000][chance.below(4)] * ClusterSettings.millisecond
    if chance.permille(300) {
      options.settings.maximumLog = 24
      options.settings.logTrail = 4
    }
    if chance.permille(600) { options.loss = [5, 20, 50, 100, 200][chance.below(5)] }
    if chance.permille(400) { options.duplication = [5, 50, 200][chance.below(3)] }
    if chance.permille(300) { options.corruption = [2, 20][chance.below(2)] }
    if chance.permille(500) { options.replay = [2, 20][chance.below(2)] }
    let least = [20, 100, 1000, 5000][chance.below(4)] as UInt64
    options.delay = least...least * (1 + chance.below(6 as UInt64))
    options.tail = chance.permille(500) ? [20_000, 100_000, 400_000][chance.below(3)] : options.delay.upperBound
    if chance.permille(600) { options.partitions = [1000, 3000, 8000][chance.below(3)] }
    if chance.permille(600) { options.crashes = [2000, 5000, 12_000][chance.below(3)] }
    if chance.permille(500) { options.pauses = [1000, 4000, 10_000][chance.below(3)] }
    if chance.permille(400) { options.jumps = 5000 }
    if chance.permille(300) { options.leaves = 10_000 }
    if chance.permille(600) { options.writes = 10_000 }
    if chance.permille(600) { options.drift = [200, 2000, 9000][chance.below(3)] }
    options.startsPartitioned = chance.permille(200)
    options.mayLoseMajority = chance.permille(100)
    options.isKeyed = chance.permille(500)
    if chance.permille(400) { options.forgery = [2, 20][chance.below(2)] }
    if chance.permille(300) { options.clogs = [1000, 5000][chance.below(2)] }
    if chance.permille(200) { options.strandings = 8000 }
    if chance.permille(200) { options.massacres = 15_000 }
    if chance.permille(200) { options.rolls = 30_000 }
    if chance.permille(300) { options.slowness = [2000, 8000][chance.below(2)] }
    if chance.permille(200) { options.settings.electionSpread = [10, 100, 1500][chance.below(3)] * 1_000_000 }
    // Drawn apart, so that older seeds stay what they were.
    var patience = Chance(seed: seed ^ 0xABAD)
    options.settings.abandonAfter = options.settings.evictAfter + [0, 5_000_000_000, 30_000_000_000][patience.below(3)]
    options.namesAll = patience.permille(250)
    return options
  }

  /// Gives nodes a random layout in which some cores have no partitions. The seed's lowest bit makes connections
  /// move, and the next one corks links.
  package mutating func addConnectionCores() {
    guard cores > 0 else { return }
    var chance = Chance(seed: seed ^ 0x5AAD)
    let layout = [(2, 1), (4, 1), (4, 2), (4, 3)][chance.below(4)]
    (cores, shards) = (layout.0, layout.1)
    (movesConnections, corksLinks) = (seed % 2 == 1, seed % 4 >= 2)
  }

  /// As `swarm`, with whole nodes and clients, which take longer to simulate: fewer, and for a shorter time.
  package static func wholeSwarm(_ seed: UInt64) -> SimulationOptions {
    var options = swarm(seed)
    var chance = Chance(seed: seed ^ 0xDA7A)
    options.cores = chance.permille(200) ? 2 : 1
    options.hosts = min(options.hosts, 5)
    options.latecomers = min(options.latecomers, 2)
    options.seconds = 30
    options.writes = 0
    options.settings.copies = [3, 3, 3, 3, 2, 5, 1][chance.below(7)]
    options.settings.expect = min(options.settings.expect, options.hosts)
    options.clients = 1 + chance.below(6)
    options.think = [2, 20, 20, 100][chance.below(4)]
    options.keys = [1, 3, 5, 10][chance.below(4)]
    options.turn = [2_000, 20_000, 20_000, 300_000][chance.below(4)]
    options.skew = [0, 50, 600_000][chance.below(3)]
    if chance.permille(300) { options.longValues = [20, 200][chance.below(2)] }
    if chance.permille(300) { options.streamCorruption = [1, 10][chance.below(2)] }
    if chance.permille(400) { options.breaks = [300, 2000][chance.below(2)] }
    if chance.permille(300) { options.seclusions = 3000 }
    if chance.permille(500) { options.oddPartitions = 400 }
    if chance.permille(500) { options.darkness = 400 }
    if chance.permille(500) { options.pausesInTurns = 500 }
    var more = Chance(seed: seed ^ 0xCAC4E)
    if more.permille(400) { options.cachedKeys = 1 + more.below(3) }
    if more.permille(400) { options.mortalKeys = 1 + more.below(3) }
    if more.permille(400) { options.batches = [50, 300][more.below(2)] }
    if more.permille(500) { options.stickiness = [100, 500][more.below(2)] }
    if more.permille(400) { options.ambushes = [2000, 6000][more.below(2)] }
    if more.permille(400) { options.logs = 1 + more.below(2) }
    if more.permille(400) { options.watchers = 1 + more.below(2) }
    if more.permille(400) { options.transfers = [50, 300][more.below(2)] }
    var size = Chance(seed: seed ^ 0x512E)
    if size.permille(500) { options.storeGeometry = .tiny }
    if size.permille(100) { options.addBulkLoad(&size) }
    if size.permille(700) { options.limits.linkChunk = [1 << 10, 8 << 10][size.below(2)] }
    return options
  }

  /// Adds a bulk load of enough keys to overfill one end of a table that is sized for them all.
  private mutating func addBulkLoad(_ chance: inout Chance) {
    (bulkKeys, bulkSpread) = chance.permille(300) ? (6000, 1) : (1500, 8)
    if chance.permille(500) { storeGeometry = .tiny }
  }

  /// Few keys, busy clients and short lives: what brings out faults of the data plane soon.
  package static func harsh(_ seed: UInt64) -> SimulationOptions {
    var options = calmWhole(hosts: 4, seconds: 20, clients: 5, seed: seed)
    options.settings.evictAfter = 2000 * ClusterSettings.millisecond
    options.keys = 4
    options.think = 5
    options.turn = 300_000
    options.delay = 200...5000
    options.tail = 100_000
    options.partitions = 1500
    options.oddPartitions = 400
    options.crashes = 2000
    options.pauses = 2000
    options.pausesInTurns = 300
    options.breaks = 500
    options.darkness = 300
    options.leaves = 6000
    return options
  }

  /// How many kinds of ambushes there are.
  package static var ambushKinds: Int { Ambush.Kind.allCases.count }

  /// Busy clients, and ambushes of one kind: 0 successor, 1 growth, 2 deposed, 3 laggard, 4 shrinkage; see `Ambush`.
  package static func ambushed(_ kind: Int, _ seed: UInt64) -> SimulationOptions {
    var options = calmWhole(hosts: kind == 1 ? 3 : 6, seconds: 25, clients: 6, seed: seed)
    options.settings.evictAfter = 2000 * ClusterSettings.millisecond
    options.keys = 4
    options.think = 5
    options.turn = 300_000
    options.delay = 200...5000
    options.ambushes = 1500
    options.ambush = kind
    if kind == 1 {
      // With one copy each, every move of a partition is a growth from one to two.
      options.settings.copies = 1
      options.latecomers = 2
      options.leaves = 2500
    }
    return options
  }

  /// Busy clients of a cluster, slow at times but without failures, that two nodes join.
  package static func joins(_ seed: UInt64) -> SimulationOptions {
    var options = calmWhole(hosts: 1 + Int(seed % 3), seconds: 6, clients: 16, seed: seed)
    (options.latecomers, options.onlyJoins) = (2, true)
    (options.keys, options.think, options.delay) = (16, 1, 200...2000)
    // So that some requests are still pending when their partition has moved.
    (options.tail, options.slowness) = (100_000, 1000)
    return options
  }

  /// The first line of a trace.
  package var summary: String {
    guard features != nil else { return "\(self)" }
    return "\(hosts) nodes, \(cores) cores, \(settings.copies) copies, --expect \(settings.expect); "
      + Feature.allCases.filter(has).map(\.rawValue).joined(separator: ",")
  }

  /// Whether datagrams may come that must be ignored.
  var isHostile: Bool { replay > 0 || corruption > 0 || forgery > 0 || duplication > 0 }

  /// A calm run of some hosts, to measure speed and traffic.
  package static func calm(hosts: Int, seconds: UInt64, seed: UInt64 = 1) -> SimulationOptions {
    var options = SimulationOptions(seed: seed)
    options.hosts = hosts
    options.seconds = seconds
    options.sacrifice = 0
    options.settings.abandonAfter = options.settings.evictAfter
    return options
  }

  /// The same with whole nodes and clients.
  package static func calmWhole(
    hosts: Int, seconds: UInt64, clients: Int = 4, seed: UInt64 = 1
  ) -> SimulationOptions {
    var options = calm(hosts: hosts, seconds: seconds, seed: seed)
    options.cores = 1
    options.clients = clients
    return options
  }
}

/// What a host sent in a second.
package struct Traffic: Equatable, Sendable {
  /// Datagrams, and their bytes together.
  package var datagrams = 0
  package var bytes = 0
  /// Datagrams by the number of their kind.
  package var kinds: [Int] = []

  package init(datagrams: Int = 0, bytes: Int = 0, kinds: [Int] = []) {
    self.datagrams = datagrams
    self.bytes = bytes
    self.kinds = kinds
  }

  /// What was sent of each kind, in words.
  package var words: String {
    kinds.indices.filter { kinds[$0] > 0 }
      .map { "\(kinds[$0]) \(BeaconKind(rawValue: UInt8($0)).map { "\($0)" } ?? "?")" }.joined(separator: ", ")
  }
}

/// The outcome of one run.
package struct SimulationReport: Sendable {
  /// What everything is drawn from.
  package let seed: UInt64
  /// Moves of connections between cores.
  package var connectionMoves = 0
  /// Turns of cores, pieces of streams, operations of clients and their answers by status.
  package var turns = 0
  package var segments = 0
  package var operations = 0
  package var answers: [Int: Int] = [:]
  /// The history had a key for which the search took too long.
  package var undecided = 0
  /// The first violation; nil when all invariants held and the cluster converged.
  package var violation: Violation?
  /// Simulated time.
  package var nanoseconds: UInt64 = 0
  package var events = 0
  package var datagrams = 0
  package var elections = 0
  /// What each host sent in the last whole second, and which host led at the end.
  package var traffic: [Traffic] = []
  package var leader: Int?
  package var faults = FaultCounts()
  /// How long after the faults ended the cluster was whole; nil when that isn't promised.
  package var convergence: UInt64?
  /// The longest time for which a partition took no writes after the loss of a zone, in nanoseconds.
  package var longestStall: UInt64 = 0
  /// What happened, one line each; empty unless it was asked for.
  package var trace: [String] = []

  init(seed: UInt64) { self.seed = seed }
}
