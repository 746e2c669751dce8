import ServerWire
import Topology
import Wire

extension Checker {
  /// What is known of one cluster.
  struct ClusterRecord {
    let id: ClusterID
    var founders: [NodeID] = []
    var foundedAt: UInt64
    /// The leader of each term.
    var leaders: [Term: NodeID] = [:]
    /// What was committed at each index from 2 on.
    var committed: [UInt64] = []
    /// The owner of each partition in each epoch: epoch by epoch, all partitions; `.none` where none was seen.
    var owners: [NodeID] = []
    /// The latest topology, but for its entries. Those are copied as they change: a list that the node shared would be
    /// copied whole at the node's next change.
    var latest: Topology? { didSet { latestIndex = latest?.index ?? LogIndex(0) } }
    /// Its index, to be asked for in place.
    private(set) var latestIndex = LogIndex(0)
    var entries = [PartitionEntry](repeating: PartitionEntry(), count: partitionCount)
    /// Of each partition of the latest topology.
    var versions = [EntryVersion](repeating: EntryVersion(), count: partitionCount)
    /// The voters of the latest topology, and when a host last could reach a majority of them, through a leader.
    var voters: [NodeID] = []
    var isWritten = false
    /// Those that were left went on when most voters were gone for good: what only the dead had committed is void.
    var isRallied = false

    /// Forgets what was committed from a position on, and all that came of it but the owners: clients saw those.
    mutating func forget(from position: Int) {
      committed.removeLast(max(0, committed.count - position))
      latest = nil
      entries = [PartitionEntry](repeating: PartitionEntry(), count: partitionCount)
      versions = [EntryVersion](repeating: EntryVersion(), count: partitionCount)
    }
  }

  /// Which state of its entry a partition is in.
  struct EntryVersion: Equatable {
    var version: UInt32 = 0
    var epoch = Epoch(0)

    /// Whether two lists, of all partitions, are equal: a comparison without an exit in between, many at a time.
    static func agree(_ a: [EntryVersion], _ b: [EntryVersion]) -> Bool {
      var difference: UInt32 = 0
      for index in 0..<partitionCount {
        difference |= a[index].version ^ b[index].version
        difference |= a[index].epoch.rawValue ^ b[index].epoch.rawValue
      }
      return difference == 0
    }
  }

  /// What was seen of one host's node last.
  struct NodeView {
    var id = NodeID.none
    var incarnation = 0
    /// Until when it does nothing, and when it was last seen doing something.
    var pausedUntil: UInt64 = 0
    var lastActive: UInt64 = 0
    var cluster: Int?
    var applied = LogIndex(0)
    var term = Term(0)
    /// Of each partition; a whole topology would have to be copied whenever the node changes its own.
    var versions = [EntryVersion](repeating: EntryVersion(), count: partitionCount)
    /// What it owns by its own topology.
    var owned = PartitionSet()
    var wasLeader = false
    var hadQuorum: UInt64 = 0
    /// Without a cluster: until when it may found none, since it heard a member of one that is led or has data, and the
    /// last word of each such member.
    var heldUntil: UInt64 = 0
    var lastWords: [NodeID: UInt64] = [:]
    /// Until when each member with data that it has heard forbids a founding, provided that the member is running.
    var dataHolders: [NodeID: UInt64] = [:]
    /// Beacons that it has broadcast.
    var beacons = 0
    /// The highest sequence number that each sender has delivered while this node sought a cluster.
    var newest: [NodeID: UInt64] = [:]
    /// Some of the datagrams that it was given.
    var taken: Set<UInt64> = []
    /// Datagrams of this second by their kind.
    var sent = [Int](repeating: 0, count: 64)
    var sentBytes = 0
  }
}
