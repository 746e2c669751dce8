import Topology

/// The times, counts and bounds of the control plane, each with how it was derived. Times are nanoseconds of a clock
/// that counts on while the machine sleeps (CLOCK_BOOTTIME).
package struct ClusterSettings: Equatable, Sendable {
  /// A millisecond.
  package static let millisecond: UInt64 = 1_000_000

  // MARK: Election and leases

  /// Between a leader's heartbeats to a voter; learners get every second one.
  package var heartbeat = 100 * millisecond
  /// How long a voter protects a leader it heard, and the shortest time after which it campaigns: five heartbeats, so
  /// that three may be lost.
  package var electionTimeout = 500 * millisecond
  /// Chance adds up to this much, so that candidates seldom collide.
  package var electionSpread = 300 * millisecond
  /// How long a node may act as an owner after it last asked the leader: six heartbeats of a voter, three of a learner.
  package var lease = 600 * millisecond
  /// How long the leader counts a member as responsive after its last reply: two heartbeats of a learner.
  package var replyTimeout = 400 * millisecond
  /// How much faster or slower than true time any clock may run, in thousandths. Quartz has 0.1.
  package var drift: UInt64 = 10
  /// What the leader waits beyond a lease's end and the drift.
  package var leaseMargin = 50 * millisecond
  /// Entries of the log from which on the applied ones become a snapshot, and those kept for followers a little behind.
  package var maximumLog = 256
  package var logTrail = 64
  /// Entries sent to a follower ahead of its acknowledgement, and pieces of a snapshot. Small, since one that is lost
  /// has all that follow it sent again, and enough for thousands of entries a second.
  package var window = 8
  package var snapshotWindow = 16

  /// Datagrams a second, to all followers together, that a leader sends besides heartbeats: entries, news of commits,
  /// pieces of snapshots. As many may be saved up. What there is to send goes with the number of members, so this takes
  /// longer in a large cluster rather than more at a time: 2 MB a second at most, and a change of one member, some ten
  /// entries among 200, within a few seconds.
  package var bulkRate: UInt64 = 2000

  // MARK: Membership

  /// Between two pings of the same member.
  package var ping = 100 * millisecond
  /// Pings without an answer until a member is suspected, and until it is unhealthy.
  package var suspectedAfter = 3
  package var unhealthyAfter = 10
  /// Members that ping a member; each pings as many. Eight watch even when half of them are down.
  package var observers = 8
  /// Members that are asked to ping a member that doesn't answer.
  package var indirectProbes = 2

  // MARK: Discovery

  /// Between the beacons of a node that seeks a cluster.
  package var seekerHello = 100 * millisecond
  /// Between the beacons of a member of a small cluster; in a large one they are as much rarer.
  package var memberHello = 1000 * millisecond
  /// Seekers that must see each other before one founds a cluster.
  package var expect = 1
  /// Whether the operator has given that number.
  package var isExpectExplicit: Bool = false
  /// How long they must have seen each other, unchanged: several beacons, so that a node started at the same instant is
  /// heard even when some are lost.
  package var settle = 600 * millisecond
  /// How long a proposal of a founding waits for its promises.
  package var foundingRound = 500 * millisecond
  /// How long a promise binds; over four times a round, so that the proposer has surely given up when it ends.
  package var promise = 2500 * millisecond
  /// A seeker that was silent for this long is gone.
  package var seekerSilence = 1000 * millisecond
  /// How long a join is tried before another cluster is looked for, and how long after the last word of one that is led
  /// a node founds none: over twice an election, so that one that loses its leader isn't taken for lost.
  package var joinTimeout = 3000 * millisecond
  /// How long a starting node waits for silent addresses in `--join`, which may belong to a cluster with data.
  package var joinListTimeout: UInt64 = 10_000 * millisecond

  /// The feature level that this node understands. Tests have it pretend to be of another version.
  package var level = FeatureLevel.current

  // MARK: Failover

  /// Between a member's reports while it has faults.
  package var faultReport = 200 * millisecond
  /// How long the links to a member that answers datagrams again get to reconnect, before they count as failed.
  package var reconnectGrace = 2500 * millisecond
  /// How long a member that is down must work before it is active again: at least until all reports about it have
  /// arrived, and at most a minute however often it has failed.
  package var minimumReturnDelay = 300 * millisecond
  package var maximumReturnDelay = 60_000 * millisecond
  /// Added to that delay after a link has failed: ten pings on each link, which a lossy one hardly answers in time.
  package var linkProbation = 5000 * millisecond
  /// How long a member must stay up until its earlier failures are forgotten.
  package var failureMemory = 600_000 * millisecond
  /// How often a node at most gives up the leadership because it cannot hear some members.
  package var resignInterval = 30_000 * millisecond
  /// How long a single active member waits before it becomes the only voter. It may be about to stop as well.
  package var loneVoterDelay = 1000 * millisecond
  /// How long the other members must be silent until leavers yield their votes to the only active one. It is well
  /// within the 30 s after which orchestrators kill a leaver.
  package var yieldAfter: UInt64 = 10_000 * millisecond

  // MARK: Planning

  /// How long after its lease a member that others still hear stays up.
  package var downGrace = 1000 * millisecond
  /// How long a member is down before others get copies of what it held, where a majority of its copies is there:
  /// longer than most pauses, since a copy that is given up again was made in vain.
  package var standInAfter = 5000 * millisecond
  /// How long a member is down before it is removed, if no partition needs what it holds.
  package var evictAfter = 30_000 * millisecond
  /// How long a partition waits, without an owner, for the members that hold it, all of which are down, before they
  /// count as dead and it begins anew, empty. Not before `evictAfter`; at once when others have all of their addresses.
  package var abandonAfter = 600_000 * millisecond
  /// How long no further member must have come until partitions move to new ones; six times that at most.
  package var placementDelay = 500 * millisecond
  /// Copies of each partition that are wanted.
  package var copies: UInt8 = 3
  /// How long a member of a cluster never written waits for a leader when it hears a rival cluster, before it gives up.
  package var orphanTimeout = 10_000 * millisecond

  #if DEBUG
    /// A planted bug, for tests of the simulator's checkers.
    package var mutation: Mutation?
  #endif

  /// The factor that `scaled(by:)` has applied.
  private(set) var timeoutScale: UInt64 = 1

  package init() {}

  /// These settings with longer failure timeouts. The intervals between messages stay, because nodes with a smaller
  /// factor rely on them.
  func scaled(by factor: Int) -> ClusterSettings {
    var scaled = self
    let timeouts: [WritableKeyPath<ClusterSettings, UInt64>] = [
      \.timeoutScale, \.electionTimeout, \.electionSpread, \.lease, \.replyTimeout, \.downGrace, \.reconnectGrace,
      \.joinTimeout, \.orphanTimeout,
    ]
    for timeout in timeouts { scaled[keyPath: timeout] *= UInt64(factor) }
    scaled.suspectedAfter *= factor
    scaled.unhealthyAfter *= factor
    return scaled
  }

  /// The value of one of these timeouts on a node with another factor.
  func rescaled(_ timeout: UInt64, to factor: Int) -> UInt64 { timeout / timeoutScale * UInt64(factor) }

  /// Whether the bug is planted. Release builds have no bugs to plant.
  @inline(__always) func has(_ mutation: @autoclosure () -> Mutation) -> Bool {
    #if DEBUG
      return self.mutation == mutation()
    #else
      return false
    #endif
  }

  /// The longest time by a clock that is slow during which `time` passes by a clock that is fast.
  func stretched(_ time: UInt64) -> UInt64 { time + time * 2 * drift / 1000 }
  /// The shortest time by a clock that is fast during which `time` passes by a clock that is slow.
  func shrunk(_ time: UInt64) -> UInt64 { time - time * 2 * drift / 1000 }
}
