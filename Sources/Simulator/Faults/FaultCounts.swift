/// How many faults of each kind were injected.
package struct FaultCounts: Equatable, Sendable {
  package init() {}

  // MARK: Datagrams

  /// Each as `named` words it.
  package var lost = 0
  package var duplicated = 0
  package var corrupted = 0
  package var truncated = 0
  package var replayed = 0
  package var replayedToSuccessors = 0
  package var forged = 0
  package var reordered = 0
  package var clogged = 0
  package var swallowed = 0
  package var overflowed = 0

  // MARK: Links

  /// Each as `named` words it.
  package var symmetricPartitions = 0
  package var oneWayPartitions = 0
  package var intransitivePartitions = 0
  package var isolations = 0
  package var flaps = 0
  package var strandings = 0
  package var clogs = 0
  package var splitFoundings = 0

  // MARK: Streams

  /// Each as `named` words it.
  package var retransmissions = 0
  package var truncatedStreams = 0
  package var corruptedStreams = 0
  package var brokenStreams = 0
  package var streamPartitions = 0
  package var datagramPartitions = 0
  package var clientCuts = 0
  package var darkHosts = 0
  package var pausesInTurns = 0
  package var ambushes = 0

  // MARK: Processes

  /// Each as `named` words it.
  package var crashes = 0
  package var leaderCrashes = 0
  package var crashesInTransfers = 0
  package var crashesInJoins = 0
  package var crashesInMoves = 0
  package var minorityLosses = 0
  package var majorityLosses = 0
  package var lossesOfAll = 0
  package var restarts = 0
  package var quickRestarts = 0
  package var rollingRestarts = 0
  package var pauses = 0
  package var longPauses = 0
  package var slowHosts = 0
  package var jumps = 0
  package var driftingClocks = 0
  package var leaves = 0
  package var leavesInJoins = 0
  package var joins = 0
  package var joinsInJoins = 0
  package var zoneLosses = 0
  package var zoneLossesInMoves = 0
  package var zoneLossesWithLeader = 0
  package var partialFaults = 0
  package var diskFaults = 0
  package var fullMemories = 0

  // MARK: The mixed mode

  /// See `named`.
  package var fullSendBuffers: Int = 0
  package var rejectedConnects: Int = 0
  package var unreachableConnects: Int = 0
  package var stoppedClocks: Int = 0
  package var memoryPressures: Int = 0
  package var scaleIns: Int = 0
  package var drains: Int = 0
  package var drainTimeouts: Int = 0
  package var replacements: Int = 0
  package var fullRestarts: Int = 0
  package var recoveries: Int = 0
  package var discardedRivals: Int = 0
  package var exceededPromises: Int = 0

  /// Adds another run's.
  package static func += (a: inout FaultCounts, b: FaultCounts) {
    for path in FaultCounts.named { a[keyPath: path.path] += b[keyPath: path.path] }
  }

  /// All kinds by name.
  package static var named: [(name: String, path: WritableKeyPath<FaultCounts, Int>)] {
    [
      ("lost", \.lost),
      ("duplicated", \.duplicated),
      ("corrupted", \.corrupted),
      ("truncated", \.truncated),
      ("replayed", \.replayed),
      ("replayed to a successor", \.replayedToSuccessors),
      ("forged", \.forged),
      ("overtaken", \.reordered),
      ("held back and released in any order", \.clogged),
      ("swallowed by partitions", \.swallowed),
      ("lost in a full queue", \.overflowed),
      ("symmetric partitions", \.symmetricPartitions),
      ("one-way partitions", \.oneWayPartitions),
      ("non-transitive partitions", \.intransitivePartitions),
      ("isolations", \.isolations),
      ("flapping partitions", \.flaps),
      ("leaders stranded with one node", \.strandings),
      ("clogged links", \.clogs),
      ("foundings in a partitioned network", \.splitFoundings),
      ("pieces of streams that had to be sent again", \.retransmissions),
      ("streams cut off in a frame", \.truncatedStreams),
      ("streams changed on the way", \.corruptedStreams),
      ("connections reset", \.brokenStreams),
      ("partitions of TCP alone", \.streamPartitions),
      ("partitions of UDP alone", \.datagramPartitions),
      ("nodes out of clients' reach", \.clientCuts),
      ("hosts gone dark, connections half open", \.darkHosts),
      ("pauses between deed and word", \.pausesInTurns),
      ("ambushes for partitions", \.ambushes),
      ("crashes", \.crashes),
      ("crashes of leaders", \.leaderCrashes),
      ("crashes during a transfer", \.crashesInTransfers),
      ("crashes during a join", \.crashesInJoins),
      ("power failures while partitions move", \.crashesInMoves),
      ("losses of as many as can be spared", \.minorityLosses),
      ("losses of a majority", \.majorityLosses),
      ("losses of all", \.lossesOfAll),
      ("restarts on the same address", \.restarts),
      ("restarts faster than detection", \.quickRestarts),
      ("rolling restarts", \.rollingRestarts),
      ("pauses", \.pauses),
      ("pauses over a lease", \.longPauses),
      ("slow hosts", \.slowHosts),
      ("clock jumps", \.jumps),
      ("drifting clocks", \.driftingClocks),
      ("leaves", \.leaves),
      ("leaves during a join", \.leavesInJoins),
      ("joins of newcomers", \.joins),
      ("joins during a join", \.joinsInJoins),
      ("losses of a zone", \.zoneLosses),
      ("losses of a zone during a move", \.zoneLossesInMoves),
      ("losses of the leader's zone", \.zoneLossesWithLeader),
      ("lasting partial faults", \.partialFaults),
      ("slow, full or hung disks", \.diskFaults),
      ("clusters with full memory", \.fullMemories),
      ("full send buffers", \.fullSendBuffers),
      ("connects rejected by a firewall", \.rejectedConnects),
      ("connects to unreachable hosts", \.unreachableConnects),
      ("stopped monotonic clocks", \.stoppedClocks),
      ("periods of memory pressure", \.memoryPressures),
      ("scale-ins", \.scaleIns),
      ("drains", \.drains),
      ("drains ended by SIGKILL", \.drainTimeouts),
      ("replacements at new addresses", \.replacements),
      ("restarts of all nodes", \.fullRestarts),
      ("runs of kvd recover", \.recoveries),
      ("rival clusters discarded", \.discardedRivals),
      ("runs with more crashes than promised", \.exceededPromises),
    ]
  }
}
