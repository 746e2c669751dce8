import ServerWire
import Wire

/// Counts what has become of the members of a partition's synced set.
package struct RecoveryTally {
  /// What is known about one former member.
  package enum Holder: Equatable {
    /// It is running, with its data in memory.
    case running
    /// Its journal was loaded.
    case offered(Recovery.Offer)
    /// Its data is gone for good.
    case lost
    /// It may still return.
    case absent
  }

  /// Members that have every write that they synced, and those that have every write that they acknowledged.
  package private(set) var witnesses = 0
  private var complete = 0
  /// Members whose copy may still come.
  package private(set) var absent = 0
  /// Members whose copy is gone or could not be loaded.
  package private(set) var lost = 0
  /// How far the two furthest journals of the witnesses reach.
  private var (furthest, second): (SnapshotRank, SnapshotRank) = (.none, .none)
  private let partition: Int
  private let needed: Int

  /// - Parameter holders: by slot.
  package init(_ partition: Int, _ entry: PartitionEntry, _ holders: [Holder]) {
    (self.partition, needed) = (partition, entry.holdersNeeded)
    for slot in entry.holders {
      switch holders[Int(slot)] {
      case .running: (witnesses, complete) = (witnesses + 1, complete + 1)
      case .offered(let offer) where offer.current.contains(partition):
        witnesses += 1
        if offer.condition == .sealed { complete += 1 }
        let saved = SnapshotRank(generation: offer.rank.generation, time: offer.savedUntil)
        (furthest, second) = (max(furthest, saved), max(second, min(furthest, saved)))
      case .offered(let offer):
        if offer.condition == .damaged { lost += 1 }
        if offer.condition == .outOfMemory { absent += 1 }
      case .lost: lost += 1
      case .absent: absent += 1
      }
    }
  }

  /// Whether waiting would gain nothing: the witnesses intersect every majority, or nobody else can come.
  package var isSettled: Bool { witnesses >= needed || absent == 0 }

  /// Adds the partition, with what it may have lost.
  package func add(to resolution: inout Recovery.Resolution) {
    resolution.partitions.insert(partition)
    if complete < needed { resolution.interrupted.insert(partition) }
    if isUncertain { resolution.uncertain.insert(partition) }
    // The fence must wait for a holder whose journal is far ahead of all others.
    let isOneAhead: Bool = complete == 0 && furthest.time > second.time + Self.tolerance
    if (complete < needed ? witnesses : complete) > needed, !isOneAhead { resolution.redundant.insert(partition) }
  }

  /// The point to which the partition returns, if only the journals of crashed nodes have it. An uncertain partition
  /// has none: it counts as a loss, which keeps all earlier files.
  package var rollbackStart: SnapshotRank? { complete == 0 && !isUncertain ? furthest : nil }

  private var isUncertain: Bool { witnesses < needed && lost + absent > 0 }

  /// Milliseconds by which the journals on healthy disks differ.
  private static var tolerance: UInt64 { 2000 }
}

extension Topology {
  /// The offer of the member that has the journal of a former one, unless its disk does not respond.
  package func offer(for former: Member, among offers: [Recovery.Offer]) -> Recovery.Offer? {
    offers.filter { $0.condition != .unresponsive && member($0.node)?.journal == former.journal }
      .max { $0.rank < $1.rank }
  }
}
