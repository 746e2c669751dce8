import ServerWire
import Topology
import Wire

/// Does all file operations of the journal. They may block, so the server runs it on a thread of its own.
///
/// Whatever the shards submit during one sync is written with the next one (group commit).
package final class JournalWorker {
  /// What the worker is started with.
  package struct Options: Sendable {
    let directory: String
    let node: NodeID
    let seed: UInt64
    /// See `CheckpointPolicy`.
    package var slack = 8 << 20
    /// Commits are padded to a multiple of so many bytes.
    package var blockSize: Int = 4096
    package var bug: StorageBug?

    /// - Parameter seed: a random number that no client can guess.
    package init(directory: String, node: NodeID, seed: UInt64) {
      (self.directory, self.node, self.seed) = (directory, node, seed)
    }
  }

  /// What is written with one sync.
  private struct Commit {
    var buffers: [[UInt8]] = []
    /// By shard, the number of its last batch.
    var batches: [UInt64] = []
    var submittedBytes = 0
    var manifest: Manifest?
  }

  /// See `Member.journal`.
  package let id: NodeID
  /// The generation of the cluster that wrote the journal, as far as that is known before the scan.
  package let generation: UInt32
  /// Whether its node had stopped in an orderly way, which is known before the scan too.
  package let wasSealed: Bool
  private let files: JournalFiles
  private let channel: any JournalChannel
  private var status = JournalQueue.Status()
  private var policy: CheckpointPolicy
  private var reserve: SpaceReserve = SpaceReserve()
  private let options: Options
  /// Nil until the files are scanned.
  private var inherited: InheritedCopies?
  private var loader: CopyLoader?
  private var pending: Commit?
  private var lastCommit: (start: UInt64, bytes: Int)?
  private var isClusterClosing = false
  /// The version of the first manifest that calls all copies complete. The journal is sealed only after a later round.
  private var closedVersion: UInt64?
  private var isProcessEnding = false
  private var (retryAt, nextReview): (UInt64, UInt64) = (0, 0)
  /// When an entry is due that proves the last sync.
  private var syncPointAt = UInt64.max
  /// The promise that has to be on the disk before any further entry.
  private var promise: RunPromise?
  private var nextFileCheck: UInt64 = 0
  private var unreviewedBytes: Int = 0

  /// Nanoseconds for which entries wait for others, and between two attempts after a failure.
  private static var syncDelay: UInt64 { 200_000_000 }
  private static var retryDelay: UInt64 { 250_000_000 }
  /// Nanoseconds between two checks that all files still exist.
  private static var fileCheckInterval: UInt64 { 2_000_000_000 }
  /// With fewer free bytes, a full volume is the likely cause of a failure.
  private static var lowSpace: Int { 16 << 20 }

  /// - Parameter names: the files in the directory, which must be locked.
  package init(_ options: Options, files system: any FileSystem, names: [String], channel: any JournalChannel) {
    files = JournalFiles(options, system, names: names)
    (id, self.channel, policy) = (files.list.id, channel, CheckpointPolicy(slack: options.slack))
    generation = max(files.list.rank.generation, files.list.segments.isEmpty ? 0 : 1)
    (wasSealed, self.options, status.hasInheritedSeal) = (files.list.isSealed, options, files.list.isSealed)
  }

  /// Does a bounded amount of work. Returns when the next step is due unless the worker is woken earlier.
  package func step(now: UInt64) -> UInt64 {
    // The step after a commit follows it at once.
    if let (start, bytes) = lastCommit.take() {
      status.bytesPerMillisecond = bytes / Int(1 + (now - start) / 1_000_000)
    }
    let next = inherited != nil ? work(now) : scan()
    status.steps += 1
    status.isBusy = next <= now
    (status.held, status.current) = (files.index.held, files.index.current)
    (status.highestEpoch, status.stamp) = (files.index.highestEpoch, files.index.stamp)
    (status.bytes, status.isSealed) = (files.bytes, status.hasManifest && files.list.isSealed && status.failure == nil)
    channel.update { queue in
      queue.status = status
      queue.setAside += exchange(&files.setAside, with: [])
    }
    return next
  }

  private func work(_ now: UInt64) -> UInt64 {
    // Manifests are written in any case, and must not take the space that a compaction needs.
    if status.limit?.isCritical == true, reclaimSpace(isUrgent: true, now) == 0 { return 0 }
    return min(write(now), load(), reclaimSpace(isUrgent: status.failure != nil, now))
  }

  private func scan() -> UInt64 {
    guard let contents = files.scan(bytes: 4 << 20) else { return 0 }
    inherited = InheritedCopies(contents, hasSegments: generation > 0, node: options.node)
    measureSpace()
    channel.update { queue in
      (queue.contents, queue.status.held) = (contents, files.index.held)
    }
    return 0
  }

  private func handle(_ command: JournalQueue.Command) {
    switch command {
    case .clear(let suffix): files.clear(suffix: suffix)
    case .keepInherited: files.keepInherited()
    case .setID(let id): files.list.id = id
    case .promise(let run): promise = run
    case .load(let partitions): loader = CopyLoader(partitions, files)
    case .close: (isProcessEnding, loader, retryAt) = (true, nil, 0)
    }
  }

  // MARK: Writing

  private func write(_ now: UInt64) -> UInt64 {
    var commands: [JournalQueue.Command] = []
    var (due, isQuiescent, hasBarrier) = (UInt64.max, false, false)
    channel.update { queue in
      queue.status.isBusy = true
      (commands, hasBarrier) = (exchange(&queue.commands, with: []), queue.barrier != nil)
      due = queue.isUrgent ? 0 : queue.queuedSince.map { $0 + Self.syncDelay } ?? .max
      isQuiescent = queue.lanes.allSatisfy { $0.isQuiescent && $0.roundVersion >= closedVersion ?? 0 }
      if status.hasManifest { files.keys = queue.lanes.reduce(0) { $0 + $1.keys } }
    }
    commands.forEach(handle)
    guard now >= retryAt else { return retryAt }
    if pending == nil, now >= due || due != .max && (isProcessEnding || isQuiescent) { pending = takeCommit() }
    do {
      if let promise, promise != status.promise {
        try files.store(promise)
        status.promise = promise
      }
      if status.hasInheritedSeal, hasBarrier {
        files.list.isSealed = false
        try files.storeList()
        status.hasInheritedSeal = false
      }
      if status.hasManifest, now >= nextFileCheck { try checkFiles(now) }
      if pending != nil {
        try commit(now)
        status.failure = nil
        return 0
      }
      try settle(seals: isQuiescent && (isClusterClosing || isProcessEnding), isIdle: due == .max, now)
      (status.failure, status.isClosed) = (nil, isProcessEnding)
      return min(due == .max ? syncPointAt : due, status.hasManifest ? nextFileCheck : .max)
    } catch {
      (status.failure, status.isClosed, retryAt) = (error.description, isProcessEnding, now + Self.retryDelay)
      measureSpace()
      if status.freeBytes < Self.lowSpace { status.failure! += "; free space on the volume, or enlarge it" }
      return retryAt
    }
  }

  /// Has all copies written again if a segment has disappeared.
  private func checkFiles(_ now: UInt64) throws(StorageError) {
    nextFileCheck = now + Self.fileCheckInterval
    if let file: String = files.findMissingSegment() {
      channel.update { queue in
        queue.missingFile = file
        for shard in queue.lanes.indices {
          (queue.lanes[shard].hasLostImages, queue.lanes[shard].isQuiescent) = (true, false)
          queue.wake(shard: shard)
        }
      }
    }
    try files.storeList()
  }

  private func takeCommit() -> Commit {
    var commit = Commit()
    var batches: [JournalQueue.Batch] = []
    var manifest: (manifest: Manifest, time: UInt64)?
    var stamp: UInt64?
    channel.update { queue in
      (batches, manifest) = (exchange(&queue.batches, with: []), queue.manifest.take())
      stamp = queue.stamp.take()
      (commit.batches, commit.submittedBytes) = (queue.lanes.map(\.submitted), queue.unsyncedBytes)
      (queue.writingSince, queue.isUrgent) = (queue.queuedSince.take(), false)
    }
    if let (manifest, time) = manifest {
      commit.manifest = manifest
      commit.buffers = [JournalFiles.manifestEntries(manifest.bytes, time: time)]
    }
    for batch in batches {
      commit.buffers.append(batch.bytes)
      for (partition, bytes) in batch.sizes { policy.sizes[partition] = bytes }
    }
    if let stamp { commit.buffers.append(JournalFiles.stampEntry(time: stamp)) }
    return commit
  }

  private func commit(_ now: UInt64) throws(StorageError) {
    let hasManifest = status.hasManifest || pending!.manifest != nil
    try files.commit(&pending!.buffers, keepsTimes: hasManifest)
    var commit = pending.take()!
    lastCommit = (now, commit.submittedBytes)
    (status.hasManifest, syncPointAt) = (hasManifest, now + Self.syncDelay)
    if let topology = commit.manifest?.topology {
      assert(topology.index >= status.manifestIndex, "manifests are saved in order")
      (isClusterClosing, status.manifestIndex) = (topology.isClosing, topology.index)
      files.list.withholdsSeal =
        inherited!.areIncomplete(in: topology, journal: files.list.id) && !options.bug.is(.sealsInheritedCopies)
      closedVersion = topology.isClosed ? closedVersion ?? topology.version : nil
      if files.list.rank.generation != topology.generation {
        (files.list.rank, nextReview) = (SnapshotRank(generation: topology.generation, time: files.index.time), 0)
      }
    }
    // Large buffers are not reused, and must be freed before the shards fill the queue again.
    commit.buffers.removeAll { $0.capacity >= 2 * JournalQueue.bufferSize }
    channel.update { queue in
      (queue.writingSince, queue.status.hasManifest) = (nil, hasManifest)
      queue.unsyncedBytes -= commit.submittedBytes
      assert(queue.unsyncedBytes >= 0, "more bytes were synced than submitted")
      for (shard, batch) in commit.batches.enumerated() {
        queue.lanes[shard].synced = batch
        if exchange(&queue.lanes[shard].isWaiting, with: false) { queue.wake(shard: shard) }
      }
      while queue.spareBuffers.count < queue.capacity / (3 * JournalQueue.bufferSize),
        var buffer = commit.buffers.popLast()
      {
        buffer.removeAll(keepingCapacity: true)
        queue.spareBuffers.append(buffer)
      }
    }
    unreviewedBytes += commit.submittedBytes
    if now >= nextReview || status.limit != nil || unreviewedBytes > min(1 << 20, status.freeBytes / 32) {
      files.storeLengthHint()
      try review(now)
    }
  }

  /// Rotates and deletes segments, and starts a checkpoint when one is due.
  private func review(_ now: UInt64) throws(StorageError) {
    (nextReview, unreviewedBytes) = (now + Self.syncDelay / 2, 0)
    // The loader may still need segments whose copies were replaced meanwhile.
    if loader == nil { try files.collect() }
    measureSpace()
    let begins = policy.review(files.index, files.list.segments)
    if begins || files.openLength >= policy.segmentSize { files.closeSegment() }
    status.isCheckpointing = !policy.pending.isEmpty
    status.isCheckpointUrgent = policy.isUrgent(journalBytes: files.bytes, freeBytes: status.freeBytes)
    guard begins else { return }
    channel.update { queue in
      for rewrite in policy.pending {
        queue.lanes[JournalQueue.shard(of: rewrite.partition, count: queue.lanes.count)].rewrites.append(rewrite)
      }
      for shard in queue.lanes.indices { queue.wake(shard: shard) }
    }
  }

  private func measureSpace() {
    (status.liveBytes, status.freeBytes) = (policy.liveBytes, files.freeBytes ?? .max)
    policy.volumeBytes = files.bytes + min(status.freeBytes, .max / 2)
    let reserved: Int = SpaceReserve.bytes(forJournal: files.bytes)
    status.reservedBytes = max(policy.segmentSize, policy.peakBytes - files.bytes, 2 * reserved)
    status.limit =
      status.freeBytes < reserved ? SpaceLimit(free: status.freeBytes, reserved: reserved, files.index) : nil
    if status.limit == nil { reserve.reset() }
  }

  /// Compacts the segments of a volume that is nearly full, and notices when it has space again.
  private func reclaimSpace(isUrgent: Bool, _ now: UInt64) -> UInt64 {
    guard loader == nil, !isProcessEnding else { return .max }
    let isShort: Bool = status.limit != nil || status.failure != nil && status.freeBytes < Self.lowSpace
    var mayStart: Bool = false
    // Each image that is replaced first makes the compaction free more.
    if isShort { channel.update { mayStart = $0.isOpen && (isUrgent || $0.unsyncedBytes == 0 && lastCommit == nil) } }
    let hasWorked: Bool = reserve.compact(files, mayStart: mayStart, now: now)
    if hasWorked || isShort { measureSpace() }
    return hasWorked ? 0 : isShort ? now + Self.retryDelay : .max
  }

  /// With nothing to write: records whether the journal is complete, and proves the last sync.
  private func settle(seals: Bool, isIdle: Bool, _ now: UInt64) throws(StorageError) {
    if status.hasManifest, seals != files.list.isSealed || status.failure != nil {
      if seals {
        try writeSyncPoint()
        files.closeSegment()
      }
      files.list.isSealed = seals
      try files.storeList()
    }
    guard isIdle, now >= syncPointAt else { return }
    syncPointAt = .max
    files.storeLengthHint()
    try writeSyncPoint()
    try review(now)
  }

  private func writeSyncPoint() throws(StorageError) {
    guard files.openLength > 0 else { return }
    var buffers: [[UInt8]] = [[]]
    EntryHeader(.syncPoint).append(to: &buffers[0])
    try files.commit(&buffers, keepsTimes: false)
  }

  // MARK: Loading

  private func load() -> UInt64 {
    guard loader != nil else { return .max }
    var buffers: [[UInt8]] = []
    channel.update { queue in
      let waiting = queue.lanes.reduce(0) { $0 + $1.inbox.reduce(0) { $0 + $1.count } }
      if waiting < min(queue.capacity / 4, 4 << 20) { buffers = Array(repeating: [], count: queue.lanes.count) }
    }
    // A shard wakes the worker when it takes a buffer.
    guard !buffers.isEmpty else { return .max }
    loader!.read(bytes: 512 << 10, from: files, into: &buffers)
    status.loadedPercent = loader!.percent
    if loader!.isFinished { loader = nil }
    channel.update { queue in
      for shard in buffers.indices {
        if !buffers[shard].isEmpty { queue.lanes[shard].inbox.append(exchange(&buffers[shard], with: [])) }
        if loader == nil { queue.lanes[shard].inbox.append([]) }
        queue.wake(shard: shard)
      }
    }
    return 0
  }
}
