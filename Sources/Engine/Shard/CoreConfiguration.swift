import Basics
import Journal
import Wire

/// What a core is told when it is made.
package struct CoreConfiguration {
  /// This core, and how many share the node.
  package var index: Int
  package var count: Int
  /// How many cores, from the first, have partitions. The others only serve connections.
  package var shardCount: Int
  package var limits: Limits
  package var name: String
  package var version: String
  package var logLevel: LogLevel
  package var eviction: Eviction
  /// Changes the log level at run time; `logLevel` is the initial one.
  package var logControl: (any LogControl)?
  /// The process-wide reservation and its length; this core's parts of it, in bytes from its start: for tables and
  /// small records, and for large values.
  package var memory: UnsafeMutableRawPointer
  package var memoryCount: Int
  package var memoryRange: Range<Int>
  package var extents: Range<Int>?
  /// Where the extents of each core end. By default they are adjacent and equal in size.
  package var extentEnds: [Int]
  /// Bytes of it that are this core's share, and what lets it use the memory that others leave.
  package var memoryLimit: Int
  package var memoryQuota: MemoryQuota?
  /// The node's memory, and what its cores use of it. Without a ledger each core has its own.
  package var plan: BudgetPlan
  package var ledger: (any SharedLedger)?
  /// Bytes that an empty outbox keeps at most.
  package var outboxBytes: Int = 4 << 20
  /// The size of the `TurnBudget`.
  package var turnBudget: Int = 192 << 10
  /// The sizes at which the store splits its structures.
  package var storeGeometry = StoreGeometry.standard
  /// A random number drawn at start: the node's identity.
  package var nodeID: (UInt64, UInt64)
  /// The keys that nodes prove to each other.
  package var keys: KeyRing
  /// What browsers get for `GET /`; nil for JSON as for everybody else.
  package var page: BrowserPage?
  /// Nil without `--data-dir`.
  package var journal: (any JournalChannel)?
  package var journalBug: StorageBug?
  /// Who may do what, at first.
  package var access = AccessTable()
  /// Returns further lines for `/metrics`, about parts of the node outside the engine.
  package var externalMetrics: (@Sendable () -> String)?
  /// Returns the resident memory of the process.
  package var residentBytes: (@Sendable () -> Int)?
  /// Bytes of memory out of use that are kept from the kernel at most.
  @inline(always) var surplusLimit: Int { max(32 << 20, dataLimit / 8) }
  /// This core's part of the node's memory for data. A core without partitions only stages values.
  @inline(always) var dataLimit: Int { index < shardCount ? memoryLimit : 0 }
  #if DEBUG
    /// A planted bug, for tests of the simulator's checkers.
    package var mutation: ReplicationMutation?
  #endif

  package init(
    index: Int, count: Int, limits: Limits, name: String, version: String, logLevel: LogLevel, eviction: Eviction,
    memory: UnsafeMutableRawPointer, memoryCount: Int, memoryRange: Range<Int>, extents: Range<Int>?,
    memoryLimit: Int, nodeID: (UInt64, UInt64), key: BeaconKey? = nil
  ) {
    self.index = index
    self.count = count
    shardCount = count
    let own = extents ?? memoryRange
    extentEnds = (0..<count).map { own.upperBound + ($0 - index) * own.count }
    self.limits = limits
    self.name = name
    self.version = version
    self.logLevel = logLevel
    self.eviction = eviction
    self.memory = memory
    self.memoryCount = memoryCount
    self.extents = extents
    self.memoryRange = memoryRange
    self.memoryLimit = memoryLimit
    plan = BudgetPlan(memory: memoryLimit * count, CoreLayout(cores: count, shards: count))
    self.nodeID = nodeID
    keys = KeyRing([key])
  }
}
