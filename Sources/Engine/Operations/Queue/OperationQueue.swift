import Basics
import Topology
import Wire

/// An operation that another node has yet to answer.
typealias RelayedOperation = (token: WaitToken, view: OperationView, isNodeDown: Bool)

/// Orders all operations of a core that are not executed at once, whichever protocol they came by.
///
/// An operation passes two stages: its client's queue in the `Backlog` while the turn's budget is spent, and its
/// `PartitionQueue` while no owner takes it. Both are normally empty. `PostponedOperations` keeps the deadlines.
struct OperationQueue: ~Copyable {
  private let anchor: Anchor = Anchor()
  var backlog: Backlog = Backlog()
  /// By partition; empty until one is used.
  private var partitions: [PartitionQueue] = []
  /// The partitions that have operations, and those that wait for replies.
  private var occupied: PartitionSet = PartitionSet()
  private var awaitingReplies: [Int] = []
  /// The operations in `partitions`, and their bytes.
  private(set) var count: Int = 0
  private(set) var bytes: Int = 0
  /// The part of `bytes` that small operations take.
  private(set) var smallBytes: Int = 0
  /// The bytes of their long values, which are kept outside the operations.
  private(set) var valueBytes: Int = 0
  /// The bytes of both kinds, of the operations that are `isCongested`.
  private(set) var congestedBytes: Int = 0
  /// When they are tried again even if no topology comes (monotonic nanoseconds).
  var nextTry: UInt64 = .max
  /// The link to each partition's owner by the previous topology, as in `Routes`.
  private var owners: [Int] = []
  /// Includes all partitions whose new owner has not accepted an operation from this core yet.
  private var unconfirmed: PartitionSet = PartitionSet()
  /// When the newest answered ping of each link was sent (monotonic milliseconds).
  private var answeredPings: [Int: UInt64] = [:]

  /// Nanoseconds between two attempts: what a link needs to come up on a local network. A node without a lease waits
  /// for more than that, and is told when it has one.
  private static var interval: UInt64 { 5_000_000 }
  private static var leaselessInterval: UInt64 { 50_000_000 }

  deinit { for operation in partitions.flatMap(\.operations) { operation.deallocate() } }

  /// Whether no partition blocks any key.
  @inline(__always) var isOpen: Bool { count == 0 && awaitingReplies.isEmpty }

  /// Whether a new operation on this key has to wait behind earlier ones.
  @inline(__always)
  func blocks(_ key: KeyRef) -> Bool { !isOpen && partitions[Int(key.partition.rawValue)].blocks(key) }

  /// Whether a plain read may be answered from this core's copy without `Core.submit`.
  @inline(__always)
  func admits(read: UnsafePointer<Operation>, from connection: UnsafeMutablePointer<Connection>) -> Bool {
    backlog.isEmpty && !connection.hasPendingWrite(before: read)
  }

  /// Whether an earlier operation of this partition has come back unexecuted, and waits.
  func hasReturned(_ partition: PartitionID, before serial: UInt64) -> Bool {
    count > 0 && partitions[Int(partition.rawValue)].firstReturned < serial
  }

  mutating func append(_ operation: HeldOperation, _ shard: borrowing Shard) {
    allocatePartitions()
    partitions[Int(operation.partition.rawValue)].append(operation)
    occupied.insert(Int(operation.partition.rawValue))
    (count, bytes, valueBytes) = (count + 1, bytes + operation.bytes.count, valueBytes + operation.valueCount)
    if operation.bytes.count <= Limits.largeValue { smallBytes += operation.bytes.count }
    if operation.isCongested { congestedBytes += operation.bytes.count + operation.valueCount }
    nextTry = min(nextTry, shard.monotonic + (shard.cluster.hasLease ? Self.interval : Self.leaselessInterval))
  }

  /// Removes the operations if they are to be tried now. Those that still have to wait must be appended in this order.
  mutating func takeDue(_ postponed: borrowing PostponedOperations, now: UInt64) -> [HeldOperation] {
    for index in exchange(&awaitingReplies, with: []) {
      let answeredPing: UInt64 = owners.isEmpty ? 0 : answeredPings[owners[index]] ?? 0
      if partitions[index].advance(postponed, answeredPing: answeredPing, now: now / 1_000_000) { nextTry = 0 }
      if partitions[index].awaitsReplies { awaitingReplies.append(index) }
    }
    guard now >= nextTry else { return [] }
    var queues: [[HeldOperation]] = []
    while let index: Int = occupied.popFirst() { queues.append(partitions[index].removeAll()) }
    (count, bytes, smallBytes, valueBytes, congestedBytes, nextTry) = (0, 0, 0, 0, 0, .max)
    // The partition that has waited longest goes first, in case memory suffices only for some.
    return Array(queues.sorted { $0[0].serial < $1[0].serial }.joined())
  }

  /// Blocks a key until a relayed write is answered or returned.
  mutating func block(_ key: KeyRef, behind token: WaitToken) {
    allocatePartitions()
    let index: Int = Int(key.partition.rawValue)
    if !partitions[index].awaitsReplies { awaitingReplies.append(index) }
    partitions[index].strand(token, key, until: .max)
  }

  func checkInvariants() -> String? {
    let all: [HeldOperation] = occupied.elements.flatMap { partitions[$0].operations }
    let sum: Int = all.reduce(0) { $0 + $1.bytes.count }
    return (all.count, sum) == (count, bytes) ? nil : "\(all.count) operations of \(sum) bytes are miscounted"
  }

  private mutating func allocatePartitions() {
    if partitions.isEmpty { partitions = [PartitionQueue](repeating: PartitionQueue(), count: partitionCount) }
  }

  // MARK: Changes of owners

  /// Blocks the partitions that have a new owner behind their operations in flight.
  mutating func adopt(
    changed: [Int], relayed: () -> [RelayedOperation], _ postponed: borrowing PostponedOperations,
    _ shard: borrowing Shard
  ) {
    let table = shard.cluster.routes.table
    if owners.isEmpty { owners = (0..<partitionCount).map { Int(table[$0].owner) } }
    let moved: [Int] = changed.filter { exchange(&owners[$0], with: Int(table[$0].owner)) != owners[$0] }
    guard !moved.isEmpty, !shard.isShuttingDown else { return }
    allocatePartitions()
    let (now, limits): (UInt64, Limits) = (shard.monotonicMilliseconds, shard.limits)
    let movedSet: PartitionSet = PartitionSet(moved)
    var inFlight: [Int: [WaitToken]] = [:]
    for (token, view, isDown) in relayed() {
      guard let pending: PostponedOperation = postponed.find(token)?.pointee, pending.kind.isOrdered,
        case let index = Int(pending.partition.rawValue), movedSet.contains(index)
      else { continue }
      // Draining an owner that is down would only delay its failover.
      if !isDown, !pending.isRelayedPoll { inFlight[index, default: []].append(token) }
      guard pending.kind.isWrite, pending.kind != .send else { continue }
      let key: KeyRef = KeyRef(view.record, hash: view.record.hash)
      // Later operations may pass a write that waits for a lock or a job, and it may need them to end its wait.
      let until: UInt64 = pending.isRelayedPoll ? now + UInt64(limits.linkSilence + limits.linkGrace) : .max
      partitions[index].strand(token, key, until: until)
    }
    for index in moved {
      partitions[index].ownerChanged(
        inFlight: inFlight[index] ?? [], until: now + UInt64(limits.linkGrace),
        probesUntil: now + UInt64(limits.linkRefresh))
      unconfirmed.insert(index)
    }
    awaitingReplies = PartitionSet(awaitingReplies + moved.filter { partitions[$0].awaitsReplies }).elements
  }

  /// Records that the node of a link has received all operations that were relayed before this time.
  mutating func notePong(on link: Int, sentAt time: UInt64) {
    if !awaitingReplies.isEmpty { answeredPings[link] = time }
  }

  /// Records that an operation is being relayed.
  @inline(__always)
  mutating func relayed(_ operation: UnsafePointer<Operation>, _ token: WaitToken, _ shard: borrowing Shard) {
    guard unconfirmed.contains(Int(operation.pointee.key.partition.rawValue)) else { return }
    probe(with: operation, token, shard)
  }

  @inline(never)
  private mutating func probe(with operation: UnsafePointer<Operation>, _ token: WaitToken, _ shard: borrowing Shard) {
    let index: Int = Int(operation.pointee.key.partition.rawValue)
    if partitions[index].isConfirmed { return unconfirmed.remove(index) }
    // Any copy answers a local read. A new owner keeps a cache's writes waiting until older leases have ended.
    let needsOwner: Bool =
      operation.pointee.kind.isWrite || operation.pointee.hasOptions && operation.pointee.options.readLevel != .local
    guard needsOwner, operation.pointee.kind.isOrdered, !operation.pointee.key.isCached else { return }
    let now: UInt64 = shard.monotonicMilliseconds
    let isListed: Bool = partitions[index].awaitsReplies
    let blocksKey: Bool = operation.pointee.kind.isWrite && operation.pointee.kind != .send
    partitions[index].relayed(
      token, writing: blocksKey ? operation.pointee.key : nil, now: now, until: now + UInt64(shard.limits.linkGrace))
    if !isListed, partitions[index].awaitsReplies { awaitingReplies.append(index) }
  }

  /// Opens all partitions. A node that shuts down holds no operations, so it would have to refuse them.
  mutating func shutDown() {
    for index in exchange(&awaitingReplies, with: []) { partitions[index].open() }
    (unconfirmed, nextTry) = (PartitionSet(), count > 0 ? 0 : .max)
  }
}
