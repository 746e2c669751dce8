import Basics
import ServerWire
import Topology
import Wire

/// Gives the shards, the node and the `JournalWorker` exclusive access to their shared state.
package protocol JournalChannel: AnyObject, Sendable {
  /// Runs `body`, which must not block, and then wakes those that `JournalQueue.takeWakeUps` names.
  func update(_ body: (inout JournalQueue) -> Void)
}

/// The state that a node's shards, its `Node` and its `JournalWorker` share. Times are monotonic nanoseconds.
package struct JournalQueue: Sendable {
  /// Entries of one shard, whose checksums the worker computes.
  package struct Batch: Sendable {
    /// Whole entries.
    package var bytes: [UInt8] = []
    /// Changes of `CheckpointPolicy.sizes`.
    package var sizes: [(partition: Int, bytes: Int?)] = []

    package init() {}
  }

  /// A request to replace an image.
  package struct Rewrite: Sendable {
    /// The partition, and the image that it has now.
    package let partition: Int
    package let image: UInt32
  }

  /// The part that concerns one shard.
  package struct Lane: Sendable {
    /// How many batches the shard has submitted, and how many of them are synced.
    package internal(set) var submitted: UInt64 = 0
    package internal(set) var synced: UInt64 = 0
    /// Whether the next sync wakes the shard.
    package var isWaiting = false
    /// Since when the shard has had changes that it could not submit.
    package var behindSince: UInt64?
    /// Whether it has submitted everything, and accepts no more writes.
    package var isQuiescent = false
    /// The batch with which it has submitted all that it had at the version `barrier`.
    package var barrierBatch: UInt64?
    package var rewrites: [Rewrite] = []
    /// Entries to load. An empty buffer ends them.
    package var inbox: [[UInt8]] = []
    /// The copies that it has loaded; nil until it has finished.
    package var loaded: PartitionSet?
    package var ranOutOfMemory = false
    /// Whether files have disappeared, so that it must write all its copies again.
    package var hasLostImages: Bool = false
    /// Whether it holds back changes because of the `SpaceLimit`.
    package var lacksSpace: Bool = false
    /// The number of its keys.
    package var keys: Int = 0
    /// The changes of disk sets that it asks for.
    package var diskChanges: [DiskSet.Change] = []
    /// The version of the topology at which its last finished round began; `.max` once the shard is shutting down.
    package var roundVersion: UInt64 = 0
    /// Its request to close partitions, as of that round.
    package var closing: DiskLayout.Step?
  }

  /// What the node tells the worker.
  package enum Command: Sendable {
    /// Starts with an empty journal. With a suffix, the old files are renamed instead of deleted.
    case clear(suffix: String?)
    /// The files of earlier processes may have data that the cluster has lost, and must not be deleted.
    case keepInherited
    case setID(NodeID)
    case promise(RunPromise)
    case load(PartitionSet)
    /// The process is about to end.
    case close
  }

  /// What the worker reports.
  package struct Status: Sendable {
    /// Changes with each of its steps.
    package internal(set) var steps: UInt64 = 0
    /// Whether it has work, so that `steps` should change.
    package internal(set) var isBusy = true
    package internal(set) var failure: String?
    /// Whether a manifest of this process is synced. Until then, the next start would not use what is written.
    package internal(set) var hasManifest = false
    /// The index of that manifest, and the last promise that this process has synced.
    package internal(set) var manifestIndex: LogIndex = LogIndex(0)
    package internal(set) var promise: RunPromise?
    /// The last synced stamp; see `JournalQueue.stamp`.
    package internal(set) var stamp: UInt64 = 0
    /// Whether the checkpoint must get its share of the disk even if changes fall behind.
    package internal(set) var isCheckpointUrgent: Bool = false
    package internal(set) var isSealed = false
    package internal(set) var isClosed = false
    package internal(set) var isCheckpointing = false
    /// Whether the files may still have the seal of an earlier process. It is removed once there is a `barrier`.
    var hasInheritedSeal: Bool = false
    /// See `CopyIndex`.
    package internal(set) var held = PartitionSet()
    package internal(set) var current = PartitionSet()
    package internal(set) var highestEpoch = Epoch(0)
    /// The sizes of the journal and of the data in it, and the space that it may still grow into.
    package internal(set) var bytes = 0
    package internal(set) var liveBytes = 0
    package internal(set) var reservedBytes = 0
    package internal(set) var freeBytes = Int.max
    /// Nil unless the free space is below the `SpaceReserve`.
    package internal(set) var limit: SpaceLimit?
    package internal(set) var loadedPercent = 0
    /// The speed of the last commit.
    var bytesPerMillisecond = 0

    package init() {}
  }

  /// Shards submit nothing while so many bytes are not synced. Their changes then wait in the store.
  package let capacity: Int
  /// The usual size of a buffer.
  package static var bufferSize: Int { 192 << 10 }

  /// By shard.
  package var lanes: [Lane]
  package internal(set) var status = Status()
  /// The result of the scan, and the files that were set aside, until the node takes them.
  package var contents: JournalContents?
  package var setAside: [String] = []
  /// A file that has disappeared, until the node takes it.
  package var missingFile: String?
  /// Whether a client has asked for a synced write.
  package var usesSync: Bool = false
  /// The stamp that a snapshot waits for.
  package var awaitedStamp: UInt64 = 0
  /// The version of the topology that shards must have before they submit; nil until the journal is opened.
  private var openVersion: UInt64?
  /// A version of the topology; see `isBarrierSynced`.
  package private(set) var barrier: UInt64?
  /// The version of the topology that shards must have before they load.
  package private(set) var loadVersion: UInt64 = 0
  package internal(set) var unsyncedBytes = 0
  var batches: [Batch] = []
  var commands: [Command] = []
  var manifest: (manifest: Manifest, time: UInt64)?
  var stamp: UInt64?
  var spareBuffers: [[UInt8]] = []
  /// When the oldest of `batches` was submitted, and the oldest one that the worker is writing.
  var queuedSince: UInt64?
  var writingSince: UInt64?
  var isUrgent = false
  private var wakesWorker = false
  private var shardsToWake: [Int] = []

  /// - Parameter memory: the node's memory limit. The queue uses a part of the headroom above it.
  package init(shards: Int, memory: Int) {
    lanes = Array(repeating: Lane(), count: shards)
    capacity = BudgetPlan.journalQueue(memory: memory)
  }

  /// Who has to be woken after an update.
  package mutating func takeWakeUps() -> (worker: Bool, shards: [Int]) {
    (exchange(&wakesWorker, with: false), exchange(&shardsToWake, with: []))
  }

  /// Has the worker take a step.
  package mutating func wakeWorker() { wakesWorker = true }
  mutating func wake(shard: Int) { shardsToWake.append(shard) }

  /// The shard that has a partition.
  static func shard(of partition: Int, count: Int) -> Int { ((partition + 1) * count - 1) / partitionCount }

  // MARK: For shards

  /// Whether a shard with a version of the topology may submit.
  package func isOpen(at version: UInt64) -> Bool { openVersion.map { version >= $0 } ?? false }

  /// How many more bytes may be submitted. On a volume that is nearly full, they must leave space for a checkpoint.
  package var freeCapacity: Int { min(capacity, max(status.freeBytes / 16, 256 << 10)) - unsyncedBytes }

  /// How many more bytes of images may be submitted.
  package var roomForImages: Int { min(imageLimit - unsyncedBytes, freeCapacity) }

  /// The limit that is left after the bytes that were submitted already.
  package var spaceLimit: SpaceLimit? {
    var limit: SpaceLimit? = status.limit
    limit?.room -= unsyncedBytes
    return limit
  }

  /// Changes wait behind images, so those get what the disk writes in 150 ms, and at most half of the queue.
  private var imageLimit: Int { min(max(status.bytesPerMillisecond * 150, 2 << 20), capacity / 2) }

  /// Queues the entries of a batch, and leaves it empty.
  package mutating func submit(_ batch: inout Batch, shard: Int, now: UInt64) {
    lanes[shard].submitted += 1
    unsyncedBytes += batch.bytes.count
    // Small batches share a buffer, so that the queue's memory and the number of writes follow from its bytes.
    if let last = batches.indices.last, batches[last].bytes.count + batch.bytes.count <= batches[last].bytes.capacity {
      batches[last].bytes += batch.bytes
      batches[last].sizes += batch.sizes
      batch.bytes.removeAll(keepingCapacity: true)
      batch.sizes.removeAll(keepingCapacity: true)
    } else {
      batches.append(exchange(&batch, with: Batch()))
      batch.bytes = spareBuffers.popLast() ?? []
    }
    if queuedSince == nil { (queuedSince, wakesWorker) = (now, true) }
    if unsyncedBytes >= min(capacity / 4, imageLimit / 2, freeCapacity) { expedite() }
  }

  /// Has what was submitted synced without delay.
  package mutating func expedite() { if !isUrgent, !batches.isEmpty { (isUrgent, wakesWorker) = (true, true) } }

  // MARK: For the node

  /// Lets the shards begin, once they have a version of the topology. With an older one, from before a recovery began,
  /// they would retire the copies that it needs.
  package mutating func open(version: UInt64) { (openVersion, shardsToWake) = (version, Array(lanes.indices)) }

  /// Whether the node has opened the journal.
  package var isOpen: Bool { openVersion != nil }

  /// Queues a command.
  package mutating func send(_ command: Command) {
    commands.append(command)
    wakesWorker = true
  }

  /// Loads saved copies into the shards, once these have a version of the topology.
  package mutating func load(_ partitions: PartitionSet, version: UInt64) {
    for shard in lanes.indices { lanes[shard].loaded = nil }
    loadVersion = version
    send(.load(partitions))
  }

  /// Has a manifest written with the next entries, in place of any that still waits.
  package mutating func record(_ new: Manifest, time: UInt64, now: UInt64) {
    (manifest, queuedSince, wakesWorker) = ((new, time), queuedSince ?? now, true)
    if !status.hasManifest || new.topology.isClosing || new.topology.disks.requiredIndex > status.manifestIndex {
      isUrgent = true
    }
  }

  /// Has the journal record up to when it has all changes: the cluster's `time`, unless a shard is behind.
  ///
  /// - Parameter needsCommit: false if the stamp only goes along with other entries.
  package mutating func stamp(time: UInt64, needsCommit: Bool, now: UInt64) {
    let behind: UInt64 = (now - lanes.reduce(now) { min($0, $1.behindSince ?? now) }) / 1_000_000
    stamp = time - min(time, behind)
    if needsCommit { (queuedSince, wakesWorker) = (queuedSince ?? now, true) }
  }

  /// Sets the `barrier`.
  package mutating func setBarrier(_ version: UInt64) {
    (barrier, shardsToWake) = (version, Array(lanes.indices))
    wakeWorker()
  }

  /// Whether the disk has everything that the shards had at the version `barrier`, and no seal from before.
  package var isBarrierSynced: Bool {
    !status.hasInheritedSeal && lanes.allSatisfy { $0.synced >= $0.barrierBatch ?? .max }
  }

  /// About how much memory the entries and the spare buffers take.
  package var bufferBytes: Int { (spareBuffers + lanes.flatMap(\.inbox)).reduce(unsyncedBytes) { $0 + $1.capacity } }

  /// Whether anything waits for the worker.
  package var hasWork: Bool { queuedSince != nil || !commands.isEmpty }

  /// Since when the oldest change that is known to be unsynced has been waiting.
  package var unsyncedSince: UInt64? {
    (lanes.map(\.behindSince) + [queuedSince, writingSince]).compactMap { $0 }.min()
  }
}
