import Basics
import Journal
import Topology
import Wire

/// A shard's side of the journal. It schedules `CopyWriter` and `CopyReader`, and exchanges their entries with the
/// `JournalWorker`. It never waits for the disk.
struct ShardJournal: ~Copyable {
  /// A visit to each partition, spread over turns.
  private struct Round {
    let start: UInt64
    /// The topology's version at the start, and whether the shard had stopped accepting writes.
    let version: UInt64
    let isFinal: Bool
    var part = 0
    var attempts = 0
    var isComplete = true
    var hasMore = false
  }

  /// False without `--data-dir`, and on a core without partitions.
  let isEnabled: Bool
  /// When it needs a turn (monotonic nanoseconds).
  var deadline = UInt64.max
  /// Whether `settleSyncs` has anything to do.
  var isSyncing = false
  /// Whether every member has a data directory, so that writes can be synced.
  private(set) var permitsSync = false
  /// Whether the shard has stopped, and has submitted all that it can.
  private(set) var isDrained = false
  let channel: (any JournalChannel)?
  var writer: CopyWriter
  var requests = SyncRequests()
  var waiters: SyncWaiters
  var handovers: DiskHandovers = DiskHandovers()
  /// Whether the node has been told that clients use synced writes.
  var hasReportedSync: Bool = false
  var nextRetry: UInt64 = 0
  private var reader: CopyReader?
  private var round: Round?
  private var nextRound: UInt64 = 0
  /// The queue is not polled before this time, unless the cluster recovers.
  private var nextPoll: UInt64 = 0
  private var isRecovering = false
  private var behindSince: UInt64?
  /// Since when the queue has been full, and whether tombstones are no longer kept because of that.
  private var blockedSince: UInt64?
  private var hasDroppedFloors = false

  /// Nanoseconds between two rounds, and between two polls of a full queue.
  static var interval: UInt64 { 100_000_000 }
  private static var blockedInterval: UInt64 { 2_000_000 }
  /// How long tombstones are kept for a disk that accepts nothing. Afterwards, their partitions need new images.
  private static var tombstoneTimeout: UInt64 { 2_000_000_000 }
  /// Bytes that a turn copies while the journal keeps up.
  static var slice: Int { 64 << 10 }

  init(_ shard: borrowing Shard) {
    channel = shard.partitions.isEmpty ? nil : shard.configuration.journal
    isEnabled = channel != nil
    writer = CopyWriter(parts: isEnabled ? shard.partitions.count : 0)
    waiters = SyncWaiters(parts: isEnabled ? shard.partitions.count : 0)
  }

  mutating func adopt(_ topology: Topology, as slot: MemberSlot?, _ shard: inout Shard) {
    guard isEnabled else { return }
    let own = slot.map { topology.members[Int($0)]!.journal } ?? .none
    shard.journalState.slot = slot
    shard.journalState.predecessors = topology.members.indices.map(MemberSlot.init).filter {
      $0 != slot && own != .none && topology.members[Int($0)]?.journal == own
    }
    permitsSync = topology.permits(.journals) && !topology.hasVolatileMembers
    (isRecovering, nextPoll) = (!topology.recovery.partitions.isEmpty, 0)
    handovers.adopt(topology, as: slot, shard)
    (waiters.changed, waiters.unasked) = (waiters.waiting, waiters.waiting)
    beginSyncing(shard)
  }

  /// Runs at the end of each turn, after its last write.
  @inline(__always)
  mutating func endTurn(_ keyspace: inout Keyspace, _ replicator: inout Replicator, _ shard: inout Shard) {
    // Any turn may have written something, so a round follows it. An idle shard is not woken again after that.
    deadline = nextPoll
    if shard.monotonic < nextPoll { writer.busyAt = shard.monotonic }
    if shard.monotonic >= nextPoll || isRecovering || shard.isShuttingDown { work(&keyspace, &replicator, &shard) }
    if isSyncing { deadline = min(deadline, waiters.unasked.isEmpty && handovers.unasked.isEmpty ? nextRetry : 0) }
  }

  @inline(never)
  private mutating func work(_ keyspace: inout Keyspace, _ replicator: inout Replicator, _ shard: inout Shard) {
    let (now, index, version) = (shard.monotonic, shard.index, shard.cluster.routes.version)
    var (isOpen, free, room, hasBarrier, isLoading) = (false, 0, 0, false, false)
    var entries: [UInt8]?
    var rewrites: [JournalQueue.Rewrite] = []
    var (hasLostImages, isUrgent): (Bool, Bool) = (false, false)
    var limit: SpaceLimit?
    let needsEntries = reader?.needsEntries != false
    channel!.update { queue in
      (isOpen, free, room) = (queue.isOpen(at: version), queue.freeCapacity, queue.roomForImages)
      hasBarrier = queue.barrier != nil && queue.lanes[index].barrierBatch == nil
      swap(&rewrites, &queue.lanes[index].rewrites)
      swap(&hasLostImages, &queue.lanes[index].hasLostImages)
      (isUrgent, limit) = (queue.status.isCheckpointUrgent, queue.spaceLimit)
      isLoading = !queue.lanes[index].inbox.isEmpty && version >= queue.loadVersion
      guard isLoading, needsEntries else { return }
      entries = queue.lanes[index].inbox.removeFirst()
      queue.wakeWorker()
    }
    if !rewrites.isEmpty { writer.beginCheckpoint(rewrites, now: now) }
    (writer.isCheckpointUrgent, writer.limit) = (isUrgent, limit)
    if hasLostImages {
      for part in 0..<shard.partitions.count { writer.resume(part, nil, &shard) }
      (round, nextRound) = (nil, now)
    }
    if entries != nil || !needsEntries { load(entries, &keyspace, &replicator, &shard) }
    (nextPoll, deadline) = (now + Self.interval, .max)
    if !isOpen || shard.cluster.routes.entries.isEmpty {
      isDrained = true
    } else if free <= 0 {
      waitForDisk(&shard)
    } else {
      (blockedSince, hasDroppedFloors) = (nil, false)
      if hasBarrier { nextRound = min(nextRound, now + Self.interval / 20) }
      write(free: free, forImages: room, keyspace.results, &shard)
      if hasBarrier { deadline = min(deadline, nextRound) }
    }
    if isLoading || !needsEntries { deadline = reader?.needsEntries == false ? now + Self.blockedInterval : now }
    nextPoll = min(nextPoll, deadline)
  }

  private mutating func load(
    _ entries: [UInt8]?, _ keyspace: inout Keyspace, _ replicator: inout Replicator, _ shard: inout Shard
  ) {
    var reader = self.reader.take() ?? CopyReader()
    guard entries?.isEmpty == true else {
      if let entries { reader.take(entries) }
      reader.apply(&writer, &keyspace, &replicator, &shard)
      self.reader = reader
      return
    }
    for partition in shard.journalState.loading.elements {
      replicator.cancelLoading(PartitionID(UInt16(partition)), &shard)
    }
    let index = shard.index
    channel!.update {
      ($0.lanes[index].loaded, $0.lanes[index].ranOutOfMemory) = (reader.loaded, reader.ranOutOfMemory)
    }
  }

  private mutating func waitForDisk(_ shard: inout Shard) {
    let (now, index) = (shard.monotonic, shard.index)
    let since = blockedSince ?? now
    (blockedSince, behindSince, isDrained) = (since, behindSince ?? round?.start ?? now, false)
    channel!.update { [behindSince] in ($0.lanes[index].behindSince, $0.lanes[index].isQuiescent) = (behindSince, false)
    }
    deadline = now + (hasDroppedFloors ? Self.interval : Self.blockedInterval)
    guard now >= since + Self.tombstoneTimeout, !exchange(&hasDroppedFloors, with: true) else { return }
    for part in 0..<shard.partitions.count { shard.setJournalFloor(nil, of: part) }
  }

  // MARK: Writing

  private mutating func write(free: Int, forImages: Int, _ results: borrowing Dedup, _ shard: inout Shard) {
    let now = shard.monotonic
    if round == nil, now >= nextRound || shard.isShuttingDown {
      writer.lacksSpace = false
      let isFinal = shard.cluster.isClosing || shard.isShuttingDown
      (round, nextRound) = (
        Round(start: now, version: shard.cluster.routes.version, isFinal: isFinal), now + Self.interval
      )
    }
    writer.batch.bytes.reserveCapacity(JournalQueue.bufferSize)
    // The further it is behind, the more it copies in a turn, so that it outpaces any rate of writes.
    let delay = now - (round?.start ?? now)
    let budget = min(free, shard.isShuttingDown ? free : Self.slice << min(6, Int(4 * delay / Self.interval)))
    // Changes come first, unless they have outpaced a checkpoint. They then wait until it has written its share.
    let yields: Bool = writer.owesCheckpoint && !shard.isShuttingDown
    let finished = round == nil || yields ? nil : continueRound(budget: budget, results, &shard)
    let room = yields ? free : forImages - writer.batch.bytes.count
    let hasRoom = room > 0
    if hasRoom, now >= writer.nextImage, writer.lacksImages || !shard.isShuttingDown {
      writer.writeImages(budget: 2 * Self.slice + 4 * writer.batch.bytes.count, results, &shard)
    }
    isDrained =
      finished.map { $0.isComplete || !$0.hasMore && !writer.lacksImages && (writer.lacksSpace || shard.hasGaps) }
      ?? false
    if let finished { behindSince = finished.isComplete ? nil : behindSince ?? finished.start }
    if finished?.hasMore == true { nextRound = now }
    var left: Int = free - writer.batch.bytes.count
    submit(after: finished, &shard)
    // In slices, so that the buffers keep their usual size and are reused. A large value can make one much larger.
    for _ in 1..<max(1, min(writer.backlog, room) / (2 * Self.slice)) where left > 0 && !shard.isShuttingDown {
      writer.writeImages(budget: 2 * Self.slice, results, &shard)
      left -= writer.batch.bytes.count
      submit(after: nil, &shard)
    }
    (nextPoll, deadline) = (nextRound, finished?.isComplete == true ? .max : round == nil ? nextRound : now)
    if writer.lacksImages || !shard.isShuttingDown {
      deadline = min(deadline, max(writer.nextImage, hasRoom ? now : now + Self.blockedInterval))
    }
  }

  /// Returns the round once it has visited all partitions.
  private mutating func continueRound(budget: Int, _ results: borrowing Dedup, _ shard: inout Shard) -> Round? {
    var round = self.round.take()!
    while round.part < shard.partitions.count, writer.batch.bytes.count < budget {
      let progress = writer.visit(round.part, budget: budget, results, &shard)
      // A partition that is written faster than the disk can take must not starve the others.
      if progress == .hasMore, round.attempts < 8 || shard.monotonic < round.start + 2 * Self.interval {
        round.attempts += 1
        break
      }
      if progress != .saved { round.isComplete = false }
      if progress == .hasMore { round.hasMore = true }
      (round.part, round.attempts) = (round.part + 1, 0)
    }
    guard round.part < shard.partitions.count else { return round }
    self.round = round
    return nil
  }

  private mutating func submit(after finished: Round?, _ shard: inout Shard) {
    let (now, index, behindSince) = (shard.monotonic, shard.index, behindSince ?? round?.start)
    var batch = exchange(&writer.batch, with: JournalQueue.Batch())
    var held = PartitionSet()
    let (isStopping, lacksSpace): (Bool, Bool) = (shard.isShuttingDown, writer.lacksSpace)
    let keys: Int = shard.store.count
    let closing: DiskLayout.Step? = finished == nil ? nil : shard.closingStep
    channel!.update { queue in
      if !batch.bytes.isEmpty { queue.submit(&batch, shard: index, now: now) }
      (queue.lanes[index].behindSince, queue.lanes[index].keys) = (behindSince, keys)
      if let finished {
        queue.lanes[index].closing = closing
        queue.lanes[index].lacksSpace = lacksSpace
        queue.lanes[index].roundVersion = isStopping ? .max : finished.version
      }
      guard finished != nil || isStopping else { return }
      let isQuiescent = finished.map { $0.isComplete && $0.isFinal } ?? false
      if exchange(&queue.lanes[index].isQuiescent, with: isQuiescent) || isQuiescent { queue.wakeWorker() }
      if queue.status.hasManifest { held = queue.status.held }
      guard let finished, finished.isComplete, finished.version >= queue.barrier ?? .max,
        queue.lanes[index].barrierBatch == nil
      else { return }
      queue.lanes[index].barrierBatch = queue.lanes[index].submitted
      queue.expedite()
    }
    writer.batch = batch
    if !held.isEmpty, shard.isReplicated { requestReleases(of: held, shard) }
  }
}

extension Shard {
  /// Closes the partitions that this shard owns in a stopping cluster, and whose synced copies have their whole log.
  fileprivate var closingStep: DiskLayout.Step? {
    guard cluster.isClosing, isReplicated, let topology: Topology = cluster.view?.topology, topology.usesDiskSets else {
      return nil
    }
    var closed: PartitionSet = PartitionSet()
    for partition in partitions where !topology.disks.closed.contains(partition) {
      let id: PartitionID = PartitionID(UInt16(partition))
      guard let owner: Owner = owner(of: id), owner.isActive, owner.pending?.added == nil else { continue }
      let last: Offset = store.nextOffset(of: id).previous
      if owner.synced.allSatisfy({ owner.held(by: $0, last: last) >= last }) { closed.insert(partition) }
    }
    return closed.isEmpty ? nil : .close(closed, generation: topology.generation)
  }

  /// Whether some replica is not in a consistent state, which only its owner can change.
  fileprivate var hasGaps: Bool {
    guard isShuttingDown, let replicas else { return false }
    return (0..<partitions.count).contains { replicas[$0].replica.hasGaps && isHolder(of: partition($0)) }
  }
}
