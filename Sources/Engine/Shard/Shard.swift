import Basics
import Topology
import Wire

/// The state that all parts of a core share: its partitions' data, its view of the cluster, and the current turn.
///
/// `Keyspace`, `Connections`, `Replicator` and the tasks get it as an argument. It knows none of them.
package struct Shard: ~Copyable {
  /// The settings of this core. Unlike `TaskContext.configuration`, reading one of them copies no others.
  package let configuration: CoreConfiguration
  var turn: Turn
  var store: Store
  var cluster: ClusterState
  /// A read-only view of the `Replicator`'s state, by part. Nil while the node has never had other members.
  var replicas: UnsafePointer<PartitionReplication>?
  var metrics = Metrics()
  var activity: Activity
  /// What the turn asks of the world, in order. The core's owner carries it out and empties it.
  package var effects = EffectBuffer()
  /// Mail for the other cores, by core.
  var outboxes: [Outbox]
  var pages = PagePool()
  var fullNodes = FullNodes()
  var usage = UsageRelay()
  var logLevel: LogLevel
  /// The node is stopping: it accepts no connections, and nothing starts to wait.
  var isShuttingDown = false
  var journalState = JournalState()
  /// Under critical `MemoryPressure`, the pending operations beyond which long polls are refused. Polls of the
  /// `ChangeFeed` are mostly small, so they are refused only beyond the memory of that many large values.
  var longPollLimit: Int = .max
  var pressure: MemoryPressure.Level = .normal

  init(_ configuration: CoreConfiguration) {
    Metrics.checkInvariants()
    self.configuration = configuration
    store = Store(
      processBase: configuration.memory, processBytes: configuration.memoryCount, range: configuration.memoryRange,
      partitions: Shard.partitions(of: configuration.index, count: configuration.shardCount),
      settings: StoreSettings(
        memory: configuration.memoryLimit, eviction: configuration.eviction, maximumValue: configuration.limits.value,
        extents: configuration.extents, geometry: configuration.storeGeometry, quota: configuration.memoryQuota))
    outboxes = (0..<configuration.count).map { _ in Outbox(retaining: configuration.outboxBytes) }
    cluster = ClusterState(node: UniqueID(high: configuration.nodeID.0, low: configuration.nodeID.1))
    logLevel = configuration.logLevel
    activity = Activity(configuration.limits, seed: configuration.nodeID.1 &+ UInt64(configuration.index))
    turn = Turn(Chance(seed: configuration.nodeID.0 &+ UInt64(configuration.index)))
  }

  deinit {
    for outbox in outboxes { outbox.deallocate() }
  }

  /// This core's number.
  @inline(__always) var index: Int { configuration.index }
  /// The number of cores of the node.
  @inline(__always) package var coreCount: Int { configuration.count }
  @inline(__always) var limits: Limits { configuration.limits }
  /// Whether every request is logged.
  @inline(__always) var logsRequests: Bool { logLevel <= .debug }

  /// The time of this turn: the cluster's clock in milliseconds since 1970 (see `ClusterClock`), and the monotonic
  /// clock in nanoseconds and in milliseconds.
  @inline(__always) var wall: UInt64 { turn.wall }
  @inline(__always) var monotonic: UInt64 { turn.monotonic }
  @inline(__always) var monotonicMilliseconds: UInt64 { turn.monotonic / 1_000_000 }

  // MARK: Partitions

  /// The partitions of a core: a contiguous range, as equal in size as possible. Empty beyond `count` shards.
  static func partitions(of core: Int, count: Int) -> Range<Int> {
    (min(core, count) * partitionCount / count)..<(min(core + 1, count) * partitionCount / count)
  }

  @inline(__always) var partitions: Range<Int> {
    store.firstPartition..<(store.firstPartition &+ store.partitionTotal)
  }

  /// How the ordered indexes differ from the tables; nil if they do not.
  package var indexFault: String? { store.checkOrderedIndexes() }

  /// The number of cores that have partitions.
  package var shardCount: Int { configuration.shardCount }

  /// The core that has a partition.
  @inline(__always) package func core(of partition: PartitionID) -> Int {
    ((Int(partition.rawValue) &+ 1) &* configuration.shardCount &- 1) / partitionCount
  }

  /// Whether this core has the partition of a key's hash.
  @inline(__always) func isHere(_ hash: UInt64) -> Bool {
    coreCount == 1 || core(of: PartitionID(hash: hash)) == index
  }

  /// A *part* is the index of a partition among those of this core.
  @inline(__always) func part(_ partition: PartitionID) -> Int { Int(partition.rawValue) &- store.firstPartition }
  @inline(__always) func partition(_ part: Int) -> PartitionID { PartitionID(UInt16(part + store.firstPartition)) }

  /// Whether so much mail waits for a core that it takes no more operations. A single turn can receive many times what
  /// a mailbox holds.
  @inline(__always) package func isOverloaded(_ core: Int) -> Bool { outboxes[core].count > 16 &* limits.mailbox }

  /// Whether more than so many bytes of mail wait for any core.
  @inline(never) func hasMail(beyond bytes: Int) -> Bool { outboxes.contains { $0.count > bytes } }

  // MARK: Memory of the store

  /// Keeps a value in this core's log from being reused until `unpin`.
  @inline(__always)
  package mutating func pin(_ value: UnsafeRawBufferPointer) -> Pin {
    Pin(kind: .segment, core: UInt16(index), segment: store.pin(value))
  }

  /// Releases a pinned segment of this core or of another one.
  mutating func unpin(_ pin: Pin) {
    precondition(pin.kind == .segment, "not a pin of the store")
    if Int(pin.core) == index {
      store.unpin(pin.segment)
    } else {
      outboxes[Int(pin.core)].post(.unpin, pin.segment)
    }
  }

  /// Returns the pages of a staged value to the core that they came from.
  mutating func discard(_ staged: StagedValue) {
    store.abandon(staged)
    releaseForeign()
  }

  /// Returns pages of other cores that this core's store no longer needs.
  mutating func releaseForeign() {
    for range in store.takeForeignFrees() {
      let owner = configuration.extentEnds.firstIndex { range.lowerBound < $0 }!
      outboxes[owner].post(.release, MailRange(offset: range.lowerBound, count: range.count))
    }
  }

  // MARK: Names and log lines

  /// Names of maps and logs appear in paths, metrics and records, so they are limited to a few characters.
  package func checkMapName(_ map: RawSpan) throws(Problem) {
    guard !map.isEmpty else { return }
    guard map.byteCount <= min(200, limits.mapName) else { throw .badMapName }
    // One bit for each ASCII code that is a letter, a digit, "-", "." or "_".
    let (low, high): (UInt64, UInt64) = (0x03FF_6000_0000_0000, 0x07FF_FFFE_87FF_FFFE)
    for position in map.byteOffsets {
      let byte = UInt64(map.unsafeLoad(fromUncheckedByteOffset: position, as: UInt8.self))
      guard byte < 128, (byte < 64 ? low : high) &>> byte & 1 == 1 else { throw .badMapName }
    }
    let first = map.unsafeLoad(as: UInt8.self)
    guard first >= UInt8(ascii: "0"), first != UInt8(ascii: "_") else { throw .badMapName }
  }

  /// Logs a line with the given fields, if the level is enabled.
  @inline(never)
  package mutating func log(_ level: LogLevel, _ message: String, type: String, _ fields: (inout JSONWriter) -> Void) {
    guard logLevel <= level else { return }
    var json = JSONWriter()
    json.add("message", message)
    json.add("type", type)
    fields(&json)
    let line = turn.messages.copy(json.bytes)
    effects.append(.log(level, line.baseAddress!, count: line.count))
  }

  /// Logs a line, given the members of its JSON object.
  package mutating func log(_ level: LogLevel, _ fields: [UInt8]) {
    guard logLevel <= level else { return }
    let text = turn.messages.copy(fields)
    effects.append(.log(level, text.baseAddress!, count: text.count))
  }

  /// Proposes a change of the topology to the cluster.
  package mutating func propose(_ command: TopologyCommand) {
    let bytes = turn.messages.copy(command.encoded())
    effects.append(.setMap(bytes.baseAddress!, count: bytes.count))
  }
}
