/// What resources other than keys keep between turns.
struct ResourceState: ~Copyable {
  /// Answers that are put together from those of several cores or operations, and the next one's number.
  var gathers: [UInt32: Gather] = [:]
  var nextGather: UInt32 = 1
  /// Listings that go on in the next turn.
  var deferredLists: [Gather] = []
  /// Settings of maps that the cluster was asked for.
  var pendingSettings: [PendingSettings] = []
  /// Copies on any core of this node that make no progress.
  var stalledCopies = StalledCopies()
  /// Used on core 0 only.
  var warningLog = NodeWarningLog()
  /// Numbers of the data, for whoever compares copies.
  var digests = DataDigests()
  /// Writes that came into the partitions' logs.
  var commitCount = CommitCount()
  /// What the control plane sent and received, on the core that runs it.
  var datagrams = DatagramCounts()

  /// Streams whose clients have taken what was written.
  var readyStreams: [UInt32] = []
  /// Snapshots that would be too fast, or wait for a partition's owner, and when the first one goes on (monotonic
  /// nanoseconds).
  var pausedSnapshots: [UInt32] = []
  var nextSnapshot = UInt64.max

  /// Appends that are to be repeated, and when (monotonic nanoseconds).
  var repetitions: [Gather] = []
  var nextRepetition = UInt64.max

  /// Who watches maps.
  var watches = WatchState()
  /// Workers that wait for requests.
  var pools = WorkerPools()

  /// A number by which answers find who asked.
  mutating func newNumber() -> UInt32 {
    defer { nextGather = nextGather == .max ? 1 : nextGather + 1 }
    return nextGather
  }

  /// Gives a gather its number.
  mutating func number(_ gather: Gather) -> UInt32 {
    let number = newNumber()
    gathers[number] = gather
    return number
  }

  /// What is wrong with them; nil if nothing is.
  func checkInvariants() -> String? {
    if gathers.contains(where: { $0.key != $0.value.id }) { return "a gather has another number" }
    for case let client? in watches.readers.values.map(\.client) where gathers[client.id] == nil {
      return "somebody reads for a client that is gone"
    }
    return watches.checkInvariants() ?? pools.checkInvariants()
  }

  /// When a turn is wanted for any of them (monotonic nanoseconds). Inlined, as a call would get a copy of them all.
  @inline(__always) var deadline: UInt64 {
    if !deferredLists.isEmpty || digests.part != nil || !readyStreams.isEmpty { return 0 }
    let next = min(nextRepetition, nextSnapshot, watches.deadline, pools.deadline)
    return pendingSettings.isEmpty ? next : pendingSettings.reduce(next) { min($0, $1.deadline) }
  }
}
