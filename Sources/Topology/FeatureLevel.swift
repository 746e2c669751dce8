import Basics
import Wire

/// How far the nodes of a cluster understand each other. Every version of kvd announces the level that it understands;
/// the cluster's own, which the log holds, is the lowest of its members' and never decreases. The article on feature
/// levels tells how to add to them.
package enum FeatureLevel {
  /// What this version understands.
  package static let current: UInt8 = 4
}

/// What older nodes can't read, and so is used only where none of them is a member: commands and snapshots of the
/// topology, kinds of records, frames.
package enum Feature: CaseIterable, Sendable {
  /// The topology has each member's memory, replicas and version.
  case memberDetails
  /// Heartbeats, votes and their replies carry the cluster time and its timeline: a flag and fields of datagrams.
  case heartbeatTime
  /// A node's lease grows with its `timeoutScale`. Older leaders would not wait for its end.
  case scaledLeases
  /// Results of writes with an idempotency key are told under `Fingerprint.value`, not `released`.
  case exactFingerprints
  /// The number of copies can be changed.
  case copies
  /// Ordered logs: records of messages, and the frames that ask for them.
  case messages
  /// Bounds of counters, counters inside JSON values, and times to live that stay: conditions of requests.
  case bounds
  /// Listings with values and in an order: a request of its own.
  case listings
  /// Maps in one partition, and atomic batches on them.
  case atomicBatches
  /// Requests that workers serve: operations of their own.
  case handlers
  /// Snapshots: requests that read partitions, and that write logs with their positions.
  case snapshots
  /// Survivors skip the epochs that the dead may have used: a command of the topology.
  case skippedEpochs
  /// Links between nodes with a cluster key use TLS.
  case encryptedLinks
  /// Restoring as a state of the cluster, keepers and final snapshots: commands and fields of the topology.
  case restarts
  /// Lists of maps and logs, and the usage of other nodes: an operation of its own.
  case summaries
  /// Members' zones: a command and a field of the topology, and placement by them.
  case zones
  /// A node waits until the others have a map's new settings: an operation of its own.
  case confirmedSettings
  /// Members report failed links and stalled cores to the leader: a request of its own.
  case faultReports
  /// Members' advertised client addresses: a command and a field of the topology.
  case advertisedAddresses
  /// Long values cross links in chunks. Two nodes of this level use it whatever the cluster's level is.
  case interleavedValues
  /// A node whose disk hangs lets another one restore: a step of the restore.
  case restoreRelease
  /// The topology records where the cluster's data comes from: commands and fields of it.
  case dataHistory
  /// Nodes journal their copies and recover from them: commands and fields of the topology, and rounds of CONFIRM.
  case journals
  /// Full replicas take writes that add no data, and report when they cannot: flags of ACKNOWLEDGE and POSITION.
  case overdrafts
  /// Replicas tell owners which keys they have read: a section of its own.
  case readReports
  /// Eviction and quotas per map: fields of a map's settings.
  case mapMemory
  /// Writes that wait for the disk: a field of the write concern, and a flag in a map's settings.
  case syncedWrites
  /// A page of a snapshot can end at a given tag, so that several can be requested at once.
  case snapshotRanges
  /// Nodes report their activity for `/v1/top`: a subject of summaries.
  case activity
  /// The topology stores the write floor, and which members have asked to leave.
  case writeFloor
  /// Eligible copies and surveys: fields of a partition's entry, and a command.
  case eligibleCopies
  /// Rosters, disk sets and promised generations: a command and a field of the topology.
  case diskSets
  /// Listings by `RangeQuery`, and the freeing of deleted logs and map settings.
  case rangeQueries, reclaimedNames
  /// Consumer groups and waiting writes.
  case queues
  /// The map settings `lease`, `read` and `cache-control`, stored encodings, and further results between nodes.
  case leases, standardHTTP
  /// Acknowledged results are freed, and relayed writes carry their client's `KeyRate`.
  case sessions
  /// Edits and relayed values are replicated as DELTA sections.
  case deltas
  /// A node that relays a linearizable read confirms the owner with it.
  case confirmingReads
  /// Survivors record the members that they did without: a command and a field of the topology.
  case exclusions
  /// Removing a member raises the version of every partition's entry that named it.
  case versionedRemovals

  /// The level from which on it is used.
  package var level: UInt8 {
    switch self {
    case .journals: 3
    case .encryptedLinks: 2
    case .heartbeatTime, .scaledLeases: 4
    case .memberDetails, .exactFingerprints, .copies, .messages, .bounds, .listings, .atomicBatches, .handlers,
      .snapshots, .skippedEpochs:
      1
    case .restarts, .summaries, .zones, .confirmedSettings: 2
    case .overdrafts, .readReports, .mapMemory, .syncedWrites, .snapshotRanges: 3
    case .faultReports, .advertisedAddresses, .interleavedValues, .restoreRelease, .dataHistory, .activity: 3
    case .writeFloor, .eligibleCopies, .diskSets, .rangeQueries, .reclaimedNames, .queues, .leases, .standardHTTP: 4
    case .sessions, .deltas, .confirmingReads, .exclusions, .versionedRemovals: 4
    }
  }
}

extension Topology {
  /// Whether all members, those that are down too, understand this. It stays so.
  package func permits(_ feature: Feature) -> Bool { level >= feature.level }
}

extension TopologyCommand.Details {
  /// What all members must understand to read these.
  package var feature: Feature {
    journal != .none ? .journals : !advertised.isEmpty ? .advertisedAddresses : zone.isEmpty ? .memberDetails : .zones
  }
}

extension Epoch {
  /// A partition's epochs last longer than this on average. So a time bounds the number of epochs that it had.
  package static let milliseconds: UInt64 = 125

  /// The first epoch of a cluster that is founded at a time; nil before 2026, when the clock can't have been set.
  package init?(at time: UInt64) {
    let start: UInt64 = 1_767_225_600_000
    guard time >= start else { return nil }
    self.init(UInt32(truncatingIfNeeded: (time - start) / Epoch.milliseconds & 0x7FFF_FFFF) | 1)
  }
}

extension ClusterID {
  private static let mark: UInt64 = 0x4C

  /// The id of a cluster whose founders all understand `level`, which is at least 1. It says so, and when it was
  /// founded, since whoever founds it knows nothing else of it: chance u48, level u8, `mark`, milliseconds since 1970
  /// u48, chance u16. Ids without a level have an odd first half.
  ///
  /// - Parameter restores: the cluster begins by restoring a snapshot; the top bit of the level's byte says so.
  package init(level: UInt8, wall: UInt64, random: (high: UInt64, low: UInt64), restores: Bool = false) {
    self.init(
      high: (random.high & ~0xFFFF) | UInt64(level | (restores ? 0x80 : 0)) << 8 | ClusterID.mark,
      low: wall << 16 | (random.low & 0xFFFF))
  }

  /// The feature level that the cluster began with.
  package var foundingLevel: UInt8 { high & 0xFF == ClusterID.mark ? UInt8(high >> 8 & 0x7F) : 0 }
  var isFoundedToRestore: Bool { foundingLevel >= Feature.restarts.level && high >> 15 & 1 == 1 }
  /// When it was founded as its proposer saw it, in milliseconds since 1970; nil of one without a level.
  package var foundingTime: UInt64? { foundingLevel > 0 ? low >> 16 : nil }

  /// The epoch of each partition's first owner. A cluster that was founded anew, after all nodes had ended, must not
  /// give values the revisions that others had before: clients keep those as ETags. So epochs begin with the eighths of
  /// a second from 2026 to the founding, which takes longer than one of them; a partition doesn't change its owner as
  /// often. They come again after eight years.
  package var firstEpoch: Epoch {
    guard let foundingTime else { return Epoch(1) }
    // Machines whose clock isn't set begin at the same time again and again.
    return Epoch(at: foundingTime) ?? Epoch(UInt32(truncatingIfNeeded: high >> 16 & 0x7FFF_FFFF) | 1)
  }
}

extension Problem {
  /// Why a request isn't served while nodes of an older version are members.
  package static func needs(_ feature: Feature) -> Problem {
    // One sentence for each level: the version that understands it first.
    switch feature.level {
    case 1: Problem(.unavailable, "Not applied: this feature requires version 0.2.0 or later on all nodes.")
    case 2: Problem(.unavailable, "Not applied: this feature requires version 0.3.0 or later on all nodes.")
    case 3: Problem(.unavailable, "Not applied: this feature requires version 0.4.0 or later on all nodes.")
    default: Problem(.unavailable, "Not applied: this feature requires version 0.5.0 or later on all nodes.")
    }
  }
}
