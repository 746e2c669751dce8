/// Every bound of a node in one place: what it is, its default, and how that default was derived.
///
/// All are settable in the configuration file under `limits`, by these names.
package struct Limits: Sendable, Equatable {
  // MARK: HTTP

  /// Bytes of a request line and its header fields together (431 or 414 beyond). Two times what browsers send at most.
  package var head = 32 << 10
  /// Bytes of a key after percent-decoding (414 beyond). Must fit the record's 16-bit key length.
  package var key = 16 << 10
  /// Bytes of a map's name (400 beyond). Must fit the record's 8-bit map name length.
  package var mapName = 200
  /// Bytes of a value (413 beyond).
  package var value = 64 << 20
  /// Bytes of a value that an edit (`at`, `op=append`, PATCH) reads or makes (413 beyond). An edit rewrites the whole
  /// value within one turn of the loop; 1 MiB keeps that turn around a millisecond.
  package var editedValue = 1 << 20
  /// Bytes of bodies that are being collected in memory on one core, over all its connections, and of answers that were
  /// made there (503 beyond).
  package var collectedBytes = 256 << 20
  /// Values from this size are sent straight from the log instead of being copied into the answer's page.
  package var copiedValue = 4 << 10
  /// Bodies from this size are received straight into the log; smaller ones wait in memory until they are whole.
  package var stagedBody = 32 << 10
  /// Bytes of the body of `POST /v1/batch` (413 beyond), and the operations in it.
  package var batchBody = 1 << 20
  package var batchOperations = 10_000
  /// Bytes of the results of a batch (413 for a value that finds no room): ten thousand of a good KiB each. A batch of
  /// a few KiB could ask for the same large value again and again.
  package var batchAnswer = 16 << 20
  /// Keys in one page of a listing, and the records one page may visit (an empty table slot counts as a sixteenth), in
  /// slices between which others are served.
  package var listingKeys = 10_000
  package var listingSlots = 262_144
  /// Open connections of the whole node (503 and close beyond); below the file-descriptor limit.
  package var connections = 65_536
  /// Requests of one connection that may be under way at once; the reader pauses beyond.
  package var pipelinedRequests = 128
  /// Bytes of answers one connection may have waiting; its requests wait beyond.
  package var unsentBytes = 1 << 20

  /// 1 if the resident memory is sampled, so that the ledger also covers the heap's fragmentation and TLS.
  package var sampleMemory: Int = 1

  /// Chunks of output that a connection may have when its account is used up, and when it is exceeded by half.
  /// Fewer than the first cost many sends; the second lets a request follow a long poll.
  package static var throttledChunks: Int { 8 }
  package static var minimumChunks: Int { 2 }
  /// Values above this size are shared by the streams that send them, and encoded as their sockets drain. It is what a
  /// stream may have unsent anyway.
  package static var largeValue: Int { 32 << 10 }
  /// The largest read that is kept while it waits, to be repeated at a new owner. Ordinary keys fit many times.
  package static var repeatableRead: Int { 2 << 10 }
  /// A stalled upload of this size is not worth a disconnection: one read of a throttled client takes as much.
  package static var smallBody: Int { 4 << 10 }
  /// Milliseconds for which a client that makes no progress may keep a buffer that others need.
  package static var stallTimeout: UInt64 { 5_000 }
  /// Maps whose keys a core counts for `/v1/maps`. Each takes up to 12 KiB per node outside `--memory`.
  package static var countedMaps: Int { 4096 }
  /// Entries in a page of `/v1/maps` or `/v1/logs`, and their bytes in one core's reply: less than a quarter of the
  /// smallest mailbox.
  package static var summaryEntries: Int { 1000 }
  package static var summaryBytes: Int { 60 << 10 }
  /// Seconds over which `/v1/top` counts requests, and the most rows of each of its lists.
  package static var activitySeconds: Int { 10 }
  package static var activityRows: Int { 100 }
  /// Requests that a core samples per second: a key with 5 % of the traffic gets six of them.
  package static var samplesPerSecond: Int { 128 }
  /// Samples that a core keeps, and the bytes of their keys: enough for `activitySeconds`, in 256 KiB.
  package static var keptSamples: Int { 2048 }
  package static var sampledKeyBytes: Int { 128 << 10 }
  /// Bytes of a key that `/v1/top` shows: more than fit on a line.
  package static var shownKey: Int { 200 }
  /// Slow requests, and failed ones, that a core records per second and keeps, and for how long they are shown: until
  /// somebody has responded to an alert.
  package static var eventsPerSecond: Int { 8 }
  package static var keptEvents: Int { 128 }
  package static var eventSeconds: UInt64 { 3600 }
  /// Sets of maps for which a core remembers the largest keys: one for each kind of token that is watching.
  package static var largestKeySearches: Int { 8 }
  /// Dead members that `/health` names after their removal, and for how long: longer than most checks are apart.
  package static var removedMembers: Int { 64 }
  package static var removedMemberSeconds: UInt64 { 600 }

  // MARK: Frames

  /// Bytes of a frame of the binary protocol that is taken; values beyond follow their frame. At 64 bytes for a small
  /// operation that is 4096 of them, which take a good half millisecond: as long as one turn of the loop should last.
  package var frame = 256 << 10
  /// Operations of one connection of frames that may be under way on other cores; the reader pauses beyond.
  package var pendingOperations = 8192

  // MARK: Between nodes

  /// Bytes of operations that wait for another node, per core and node (503 beyond). Some tens of milliseconds of what
  /// a fast network moves; whoever has to wait longer had better hear so.
  package var linkBytes = 16 << 20
  /// A value of more than eight times this size is sent to other nodes in chunks of it, between other frames.
  package var linkChunk = 128 << 10
  /// Answers of one core that may wait for other nodes: writes whose concern isn't met yet, and operations that were
  /// sent to their owner (503 beyond). At a quarter of a KiB each that is 16 MiB.
  package var waitingAnswers = 65_536

  /// Operations of one core that may wait, not yet executed, for their partitions to have owners who take them, or for
  /// the way to those (503 beyond): some thousand clients in a failover. Their bytes are bounded by `linkBytes`.
  package var heldOperations = 4_096

  /// Requests of one core's keys that wait for workers or are with one, and their bytes (429 beyond): what some
  /// thousand clients may send before somebody should start more workers.
  package var jobs = 10_000
  package var jobBytes = 64 << 20

  // MARK: Time (milliseconds)

  /// How long a worker has for a request before another one gets it. Longer than most take, shorter than senders wait.
  package var jobTimeout = 10_000

  /// How long an answer waits for other nodes when the request names no timeout (504 then): longer than a failover
  /// takes, shorter than most clients wait.
  package var writeTimeout = 5_000
  /// From when `/v1/top` lists a request or client as slow: well above a round trip between zones.
  package var slowRequest = 100

  /// From dialing another node to its WELCOME.
  package var linkGreeting = 1_000
  /// Between attempts to link to a node: this at first, doubled each time up to the second.
  package var linkRetry = 20
  package var linkRetryMost = 1_000
  /// Without a word of a linked node before it is asked for one, and before it is given up. Between the two there is
  /// room for two lost words and a pause.
  package var linkPing = 500
  package var linkSilence = 2_000
  /// Bytes per second of a node's links together, below which a link that is seconds behind has failed: 4 Mbit/s.
  package var linkMinimumRate = 512 << 10
  /// How long an operation that another node didn't execute waits for a newer topology.
  package var linkRefresh = 1_000
  /// How much longer than the owner of a key this node waits before it answers that the outcome is unknown.
  package var linkGrace = 250
  /// From a request's first byte to the end of its head (408 beyond).
  package var headTimeout = 10_000
  /// Without any progress of a body being received (408 beyond).
  package var bodyTimeout = 30_000
  /// Without any request on an open connection (closed beyond).
  package var idleTimeout = 120_000
  /// Without any progress of an answer being taken by its client (closed beyond).
  package var sendTimeout = 30_000
  /// The longest silence of an event stream.
  package var streamHeartbeat: Int = 15_000
  /// How long a connection drains after an error before it is closed, so that the client can read the answer.
  package var lingerTimeout = 2_000
  /// How long a request waits in all if its client has closed the connection or its sending half, whatever it asked
  /// for; `writeTimeout` if that is longer. Clients that time out and retry hold connections for no longer than this.
  package var halfCloseTimeout = 5_000
  /// How long requests wait for the node to find its cluster, first writes for the cluster to agree to take writes, and
  /// what needs a majority for the node to have one again (503 then). Finding takes less than a second where nodes hear
  /// each other, and electing another leader hardly more.
  package var clusterWait = 5_000
  /// How long a node is silent before its cluster goes on without it for good, if at least three members remain.
  package var evictAfter = 30_000
  /// How long a partition waits for the nodes that hold it, all of which are down, before it begins anew, empty.
  package var abandonAfter = 600_000
  /// How long a node that was told to stop waits for the others to take over what it has; 0 for as long as they need.
  package var leaveTimeout = 0
  /// How long a node that was told to stop must not have been asked for data before it begins to leave: whoever sends
  /// clients to it, as Kubernetes does, may hear of its end later than itself. 0 has it leave at once.
  package var leaveDelay = 0
  /// The same where nobody set it and the node runs in Kubernetes: its proxies take a second or two.
  package static var leaveDelayInKubernetes: Int { 5_000 }
  /// A node that joins with too little memory for its copies is ready only if so many larger members hold them, or as
  /// many as there should be copies. With two, either of those can be lost.
  package var readyCopies = 2
  /// The default in Kubernetes: all copies. Its pods are of one size, so a small one means an update to less memory.
  package static var readyCopiesInKubernetes: Int { 16 }
  /// How long a node that has left its cluster still answers on idle connections, so that their clients hear that they
  /// should go elsewhere.
  package var leaveGrace = 250
  /// How long a shutdown waits for what is in flight.
  package var shutdownTimeout = 10_000

  // MARK: Idempotency

  /// Milliseconds for which every result is kept: several times the default timeout, and longer than a failover.
  package static var guaranteedRetryWindow: UInt64 { 30_000 }
  /// Bytes of results outside `--memory`, per partition of a core: 16 MiB per node.
  package static var resultBytesPerPartition: Int { 16 << 10 }
  /// Bytes of one partition's results (503 beyond). They are in one buffer, which is copied within a turn.
  package static var partitionResultBytes: Int { 256 << 20 }
  /// Older results that a partition keeps while there is memory, and for how long (milliseconds).
  package var idempotencyKeys = 256
  package var idempotencyWindow = 600_000
  /// Bytes of an Idempotency-Key (400 beyond).
  package var idempotencyKey = 255

  // MARK: Replication

  /// Records of one partition that wait to be held by a majority (503 beyond): eight bytes each, and what they
  /// replaced stays in memory.
  package var uncommitted = 65_536
  /// Bytes a second that one core sends to one node that is being brought in step. At 1 KiB a record that is about
  /// a sixth of a core, in small pieces, so that clients hardly notice; twice the rate doubled what they waited for
  /// at the slowest hundredth. 5 GiB take 80 s. A snapshot is sent as fast.
  package var catchUpRate = 64 << 20

  /// Bytes of long records that one core receives from other nodes; more than that where it is a single record. A
  /// sender has one at a time under way to a node, so this is for four senders with the largest values. What goes
  /// beyond is sent again later.
  package var longRecordBytes = 256 << 20

  // MARK: Caches

  /// Bytes of copies of cached values that one core keeps, whose owner is another node: some percent of what a core
  /// usually has.
  package var cacheBytes = 64 << 20
  /// How long the owner of a cached value waits for a node that has read it and can't be reached, before it answers a
  /// write (milliseconds); so long a copy is good, and as long a new owner waits. Short enough that a write outlasts a
  /// node that died, long enough that a busy key is asked for once a second.
  package var cacheLease = 1_000

  // MARK: Between cores

  /// Bytes of the mailbox from one core to another.
  package var mailbox = 1 << 20

  package init() {}
}

/// One limit by its name in the configuration file, and the values it may have.
package struct Limit: Sendable {
  /// Its name in a configuration file, as in `limits.NAME`.
  package let name: String
  /// The limit it sets.
  package let path: WritableKeyPath<Limits, Int> & Sendable
  /// The values that are permitted.
  package let range: ClosedRange<Int>

  init(_ name: String, _ path: WritableKeyPath<Limits, Int> & Sendable, _ range: ClosedRange<Int>) {
    self.name = name
    self.path = path
    self.range = range
  }
}

extension Limits {
  /// All limits, for the configuration file.
  package static let named: [Limit] = [
    Limit("head", \.head, 1 << 10...1 << 20),
    Limit("key", \.key, 1...65_535),
    Limit("mapName", \.mapName, 1...200),
    Limit("value", \.value, 1...1 << 30),
    Limit("editedValue", \.editedValue, 1...16 << 20),
    Limit("collectedBytes", \.collectedBytes, 1 << 20...1 << 40),
    Limit("copiedValue", \.copiedValue, 0...4 << 10),
    Limit("stagedBody", \.stagedBody, 8...1 << 20),  // the number of an increment is never a long value
    Limit("batchBody", \.batchBody, 1...16 << 20),
    Limit("batchOperations", \.batchOperations, 1...1_000_000),
    Limit("batchAnswer", \.batchAnswer, 1 << 10...1 << 30),
    Limit("listingKeys", \.listingKeys, 1...100_000),
    Limit("listingSlots", \.listingSlots, 512...1 << 24),
    Limit("connections", \.connections, 1...1_000_000),
    Limit("pipelinedRequests", \.pipelinedRequests, 1...65_536),
    Limit("unsentBytes", \.unsentBytes, 1...1 << 30),
    Limit("frame", \.frame, 4 << 10...16 << 20),
    Limit("pendingOperations", \.pendingOperations, 1...1_000_000),
    Limit("waitingAnswers", \.waitingAnswers, 1...1_000_000),
    Limit("heldOperations", \.heldOperations, 0...1_000_000),
    Limit("jobs", \.jobs, 1...1_000_000),
    Limit("jobBytes", \.jobBytes, 1 << 20...1 << 40),
    Limit("jobTimeout", \.jobTimeout, 100...86_400_000),
    Limit("writeTimeout", \.writeTimeout, 1...86_400_000),
    Limit("slowRequest", \.slowRequest, 1...86_400_000),
    Limit("linkBytes", \.linkBytes, 1 << 16...1 << 30),
    Limit("linkChunk", \.linkChunk, 1 << 10...512 << 10),  // at most one send
    Limit("linkGreeting", \.linkGreeting, 10...60_000),
    Limit("linkRetry", \.linkRetry, 1...60_000),
    Limit("linkRetryMost", \.linkRetryMost, 1...600_000),
    Limit("linkPing", \.linkPing, 10...60_000),
    Limit("linkSilence", \.linkSilence, 20...600_000),
    Limit("linkMinimumRate", \.linkMinimumRate, 0...1 << 30),
    Limit("linkRefresh", \.linkRefresh, 1...60_000),
    Limit("linkGrace", \.linkGrace, 0...60_000),
    Limit("headTimeout", \.headTimeout, 1...604_800_000),
    Limit("bodyTimeout", \.bodyTimeout, 1...604_800_000),
    Limit("idleTimeout", \.idleTimeout, 1...604_800_000),
    Limit("sendTimeout", \.sendTimeout, 1...604_800_000),
    Limit("streamHeartbeat", \.streamHeartbeat, 1000...3_600_000),
    Limit("lingerTimeout", \.lingerTimeout, 1...604_800_000),
    Limit("halfCloseTimeout", \.halfCloseTimeout, 1...604_800_000),
    Limit("clusterWait", \.clusterWait, 1...604_800_000),
    Limit("leaveTimeout", \.leaveTimeout, 0...604_800_000),
    Limit("leaveDelay", \.leaveDelay, 0...604_800_000),
    Limit("readyCopies", \.readyCopies, 1...16),
    Limit("leaveGrace", \.leaveGrace, 0...604_800_000),
    Limit("evictAfter", \.evictAfter, 1_000...604_800_000),
    Limit("abandonAfter", \.abandonAfter, 1_000...604_800_000),
    Limit("shutdownTimeout", \.shutdownTimeout, 1...604_800_000),
    Limit("idempotencyKeys", \.idempotencyKeys, 1...65_536),
    Limit("idempotencyWindow", \.idempotencyWindow, 1...604_800_000),
    Limit("idempotencyKey", \.idempotencyKey, 1...4_096),
    Limit("catchUpRate", \.catchUpRate, 1 << 10...1 << 40),
    Limit("uncommitted", \.uncommitted, 16...1 << 24),
    Limit("longRecordBytes", \.longRecordBytes, 1 << 16...1 << 40),
    Limit("cacheBytes", \.cacheBytes, 1 << 16...1 << 40),
    Limit("cacheLease", \.cacheLease, 100...60_000),
    Limit("sampleMemory", \.sampleMemory, 0...1),
    Limit("mailbox", \.mailbox, 1 << 18...1 << 28),
  ]
}

extension Limits {
  /// Applies `--timeout-scale`. The timeout for stalled cores follows from `linkSilence`.
  package mutating func scaleFailureTimeouts(by factor: Int) {
    linkGreeting *= factor
    linkSilence *= factor
    clusterWait *= factor
  }
}

// Consumer groups and waiting writes.
extension Limits {
  /// The groups of a log, all of which each trim reads, and the bytes of a group's name, which each ticket repeats.
  package static var groupsPerLog: Int { 32 }
  package static var groupName: Int { 64 }
  /// Messages that a group has taken and not finished. A snapshot reads them in one step.
  package static var unfinishedMessages: Int { 10_000 }
  /// Messages or tickets of one request, so that it fits into a turn.
  package static var takenMessages: Int { 256 }
  /// The groups that one shard shows in `/metrics`.
  package static var reportedGroups: Int { 100 }
  /// Bytes of the value of a waiting put, which is sent to the owner with each attempt.
  package static var waitingValue: Int { 4 << 10 }
}
