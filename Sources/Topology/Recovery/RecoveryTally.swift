import ServerWire
import Wire

/// Counts what has become of a partition's holders, and of its disk set.
package struct RecoveryTally {
  /// What is known about one former member.
  package enum Holder: Equatable {
    /// It is running. It has loaded those saved copies that it does not hold in memory.
    case running(Recovery.Offer?)
    /// Its journal was loaded.
    case offered(Recovery.Offer)
    /// Its data is gone for good.
    case lost
    /// It may still return.
    case absent
  }

  /// Members of the disk set that have every write that they synced.
  package private(set) var witnesses = 0
  /// Holders that have every write that they acknowledged.
  private var complete = 0
  /// Members of the disk set whose copy may still come.
  package private(set) var absent = 0
  /// Those whose copy is gone or could not be loaded.
  package private(set) var lost = 0
  /// How far the two furthest journals of the witnesses reach.
  private var (furthest, second): (SnapshotRank, SnapshotRank) = (.none, .none)
  /// The partition that was counted.
  package let partition: Int
  private let witnessesNeeded: Int
  private let holdersNeeded: Int
  /// Without a disk set, as in 0.4.0, the holders stand in for one.
  package let hasDiskSet: Bool

  /// - Parameter holders: by slot.
  package init(_ partition: Int, in topology: Topology, _ holders: [Holder]) {
    let (entry, set): (PartitionEntry, DiskSet) = (topology.partitions[partition], topology.disks[partition])
    (self.partition, holdersNeeded, hasDiskSet) = (partition, entry.holdersNeeded, !set.members.isEmpty)
    witnessesNeeded = hasDiskSet ? set.witnessesNeeded : holdersNeeded
    complete = entry.holders.count { slot in
      switch holders[Int(slot)] {
      case .running: true
      case .offered(let offer): [.sealed, .closed].contains(offer.condition) && offer.current.contains(partition)
      case .lost, .absent: false
      }
    }
    for slot in entry.synced where topology.isClosed {
      guard case .offered(let offer) = holders[Int(slot)], offer.condition == .closed,
        offer.rank.generation == topology.generation, offer.current.contains(partition)
      else { continue }
      complete = max(complete, holdersNeeded)
    }
    var counted: [NodeID] = []
    for slot in hasDiskSet ? set.members : entry.holders {
      switch holders[Int(slot)] {
      case .running where entry.isHeld(by: slot): witnesses += 1
      case .offered(let offer), .running(let offer?):
        // One directory may stand for several members, if it was cloned.
        if !counted.contains(offer.node) { count(offer) }
        counted.append(offer.node)
      case .lost, .running(nil): lost += 1
      case .absent: absent += 1
      }
    }
  }

  private mutating func count(_ offer: Recovery.Offer) {
    if offer.current.contains(partition) {
      witnesses += 1
      let saved = SnapshotRank(generation: offer.rank.generation, time: offer.savedUntil)
      (furthest, second) = (max(furthest, saved), max(second, min(furthest, saved)))
    } else if offer.condition == .outOfMemory || offer.condition == .unresponsive {
      absent += 1
    } else if offer.condition == .damaged || hasDiskSet {
      lost += 1
    }
  }

  /// Whether some copy is certain to have every synced write ★ (Disks.tla).
  package var hasSyncedWrites: Bool { witnesses >= witnessesNeeded || hasConfirmedWrites }

  /// Whether some copy is certain to have every confirmed write, synced or not.
  package var hasConfirmedWrites: Bool { complete >= holdersNeeded }

  /// Whether waiting would gain no synced write.
  package var isSettled: Bool { hasSyncedWrites || absent == 0 }

  /// Adds the partition, with what it may have lost.
  package func add(to resolution: inout Recovery.Resolution) {
    resolution.partitions.insert(partition)
    if complete < holdersNeeded { resolution.interrupted.insert(partition) }
    if isUncertain { resolution.uncertain.insert(partition) }
    // The fence must wait for a holder whose journal is far ahead of all others.
    let isOneAhead: Bool = complete == 0 && furthest.time > second.time + Self.tolerance
    let hasSpare: Bool = complete < holdersNeeded ? witnesses > witnessesNeeded : complete > holdersNeeded
    if hasSpare, !isOneAhead { resolution.redundant.insert(partition) }
  }

  /// The point to which the partition returns, if only the journals of crashed nodes have it. An uncertain partition
  /// has none: it counts as a loss, which keeps all earlier files.
  package var rollbackStart: SnapshotRank? { complete == 0 && !isUncertain ? furthest : nil }

  private var isUncertain: Bool { !hasSyncedWrites && lost + absent > 0 }

  /// Milliseconds by which the journals on healthy disks differ.
  private static var tolerance: UInt64 { 2000 }
}

extension Topology {
  /// The offer of the member that has the journal of a former one, unless its disk does not respond.
  package func offer(for former: Member, among offers: [Recovery.Offer]) -> Recovery.Offer? {
    var offer: Recovery.Offer? =
      offers.filter { $0.condition != .unresponsive && member($0.node)?.journal == former.journal }
      .max { $0.rank < $1.rank }
    // A member that never wrote to its journal has left the seal of an earlier process in place.
    if !former.storage.isJournaled, [.sealed, .closed].contains(offer?.condition) { offer?.condition = .crashed }
    return offer
  }
}
