import Wire

/// What a HELLO says beside its fields. Their layout never changes, so notes stand in its list of seekers.
///
/// The first half of a node's id is odd. That of a note is even and begins with `mark`. A node that doesn't know a kind
/// of note takes it for a seeker that it has never heard, which does no harm.
package struct HelloNotes: Equatable, Sendable {
  /// The feature level that the sender understands. 0 if the node doesn't say.
  package var level: UInt8 = 0
  /// The feature level that the sender's cluster uses. 0 of a seeker.
  package var clusterLevel: UInt8 = 0

  /// The time of the sender's cluster, in milliseconds since 1970; nil if it has no time of its own. A seeker with a
  /// journal announces its own estimate of that time.
  package var time: UInt64?
  /// The timeline that `time` belongs to; see `ClusterClock`.
  package var timeline: UInt32 = 0
  /// How new the journal is that a seeker's `time` comes from; see `TimeEstimate`.
  package var timeRank: TimeRank = TimeRank()
  /// The cluster time up to which that journal has all changes.
  package var savedUntil: UInt64 = 0

  /// The files of a seeker that has any, or has a data directory. Of a member: the one that its cluster awaits.
  package var offer: SnapshotOffer?
  /// The sender's cluster has nothing but what it restored from a file.
  package var hasOnlyRestoredData = false
  /// Where the cluster's data comes from. Only the runs are sent.
  package var history = DataHistory()
  /// Whether the sender has asked to leave its cluster.
  package var isLeaving: Bool = false
  /// Whether the sender's cluster admits only nodes with a data directory.
  package var requiresDirectory: Bool = false
  /// The generation in which the data of the sender's cluster originated; 0 if the node doesn't say.
  package var origin: UInt32 = 0

  package init(level: UInt8 = 0, clusterLevel: UInt8 = 0, time: UInt64? = nil, offer: SnapshotOffer? = nil) {
    self.offer = offer
    self.level = level
    self.clusterLevel = clusterLevel
    self.time = time
  }

  /// "kvdn"
  private static let mark: UInt64 = 0x6B76_646E
  private static let levels: UInt64 = 1
  private static let clock: UInt64 = 2
  private static let offerHead: UInt64 = 3
  private static let offerTime: UInt64 = 4
  private static let offerDirectory: UInt64 = 5
  private static let newestGeneration: UInt64 = 6
  private static let newestTime: UInt64 = 7
  /// Two generations each; `UInt32.max` pads an odd number.
  private static let lineage: UInt64 = 8
  private static let unverifiedTime: UInt64 = 9
  private static let run: UInt64 = 10
  private static let runEnd: UInt64 = 11
  private static let keys: UInt64 = 12
  private static let divergence: UInt64 = 13
  private static let timeline: UInt64 = 14
  private static let timeRank: UInt64 = 15
  private static let timeIndex: UInt64 = 16
  private static let savedUntil: UInt64 = 17

  /// What stands for the notes in the list of seekers: nothing where there is nothing to say.
  var ids: [NodeID] {
    guard level > 0 else { return [] }
    let state: UInt64 = (hasOnlyRestoredData ? 1 : 0) | (isLeaving ? 2 : 0) | (requiresDirectory ? 4 : 0)
    let levels = HelloNotes.id(
      HelloNotes.levels, UInt64(level) | UInt64(clusterLevel) << 8 | state << 16 | UInt64(origin) << 32)
    var common = [levels] + (time.map { [HelloNotes.id(HelloNotes.clock, $0)] } ?? [])
    if timeline > 0 { common.append(HelloNotes.id(HelloNotes.timeline, UInt64(timeline))) }
    guard let offer else { return common }
    var flags: UInt64 = (offer.isWaiting ? 1 : 0) | (offer.isOutdated ? 2 : 0) | (offer.isForced ? 4 : 0)
    flags |= (offer.isForeign ? 8 : 0) | UInt64(offer.run) << 8
    flags |= (offer.hasCrashed ? 16 : 0) | (offer.isUnwritten ? 32 : 0) | (offer.isChosen ? 64 : 0)
    flags |= offer.isDisplaced ? 128 : 0
    return common + [
      HelloNotes.id(HelloNotes.offerHead, UInt64(offer.file.generation) | flags << 32),
      HelloNotes.id(HelloNotes.offerTime, offer.file.time), HelloNotes.id(HelloNotes.offerDirectory, offer.directory),
      HelloNotes.id(HelloNotes.newestGeneration, UInt64(offer.newest.generation) | (offer.isConfirmed ? 1 << 32 : 0)),
      HelloNotes.id(HelloNotes.newestTime, offer.newest.time),
    ]
  }

  /// Notes that follow `ids` if the seekers leave space for them. Otherwise fewer nodes could found a cluster together.
  var optionalIDs: [NodeID] {
    guard level > 0 else { return [] }
    var ids = history.runs.flatMap {
      [Self.id(Self.run, UInt64($0.generation) | UInt64($0.id) << 32), Self.id(Self.runEnd, $0.end)]
    }
    if timeRank != TimeRank() {
      ids.append(Self.id(Self.timeRank, UInt64(timeRank.generation) | UInt64(timeRank.timeline) << 32))
      ids.append(Self.id(Self.timeIndex, timeRank.index))
      ids.append(Self.id(Self.savedUntil, savedUntil))
    }
    guard let offer else { return ids }
    let generations = offer.lineage.map(UInt64.init) + [UInt64(UInt32.max)]
    for first in stride(from: 0, to: offer.lineage.count, by: 2) {
      ids.append(Self.id(Self.lineage, generations[first] | generations[first + 1] << 32))
    }
    if offer.seesDivergence { ids.append(Self.id(Self.divergence, 1)) }
    if let keys: UInt64 = offer.keys { ids.append(Self.id(Self.keys, keys)) }
    return offer.unverifiedTime == 0 ? ids : ids + [Self.id(Self.unverifiedTime, offer.unverifiedTime)]
  }

  private static func id(_ kind: UInt64, _ content: UInt64) -> NodeID {
    NodeID(high: mark << 32 | kind << 8, low: content)
  }

  /// Takes an entry of the list of seekers, if it is a note; one of an unknown kind says nothing.
  mutating func take(_ id: NodeID) -> Bool {
    guard id.high >> 32 == HelloNotes.mark, id.high & 1 == 0 else { return false }
    switch id.high >> 8 & 0xFF {
    case HelloNotes.levels:
      level = UInt8(truncatingIfNeeded: id.low)
      clusterLevel = UInt8(truncatingIfNeeded: id.low >> 8)
      hasOnlyRestoredData = id.low >> 16 & 1 != 0
      isLeaving = id.low >> 17 & 1 != 0
      requiresDirectory = id.low >> 18 & 1 != 0
      origin = UInt32(id.low >> 32)
    case HelloNotes.clock: time = id.low
    case HelloNotes.timeline: timeline = UInt32(truncatingIfNeeded: id.low)
    case HelloNotes.timeRank:
      (timeRank.generation, timeRank.timeline) = (UInt32(truncatingIfNeeded: id.low), UInt32(id.low >> 32))
    case HelloNotes.timeIndex: timeRank.index = id.low
    case HelloNotes.savedUntil: savedUntil = id.low
    case HelloNotes.offerHead:
      var head = SnapshotOffer()
      head.file.generation = UInt32(truncatingIfNeeded: id.low)
      let flags = id.low >> 32
      (head.isWaiting, head.isOutdated, head.isForced) = (flags & 1 != 0, flags & 2 != 0, flags & 4 != 0)
      (head.isForeign, head.run) = (flags & 8 != 0, UInt32(flags >> 8))
      (head.hasCrashed, head.isUnwritten, head.isChosen) = (flags & 16 != 0, flags & 32 != 0, flags & 64 != 0)
      head.isDisplaced = flags & 128 != 0
      offer = head
    case HelloNotes.offerTime: offer?.file.time = id.low
    case HelloNotes.offerDirectory: offer?.directory = id.low
    case HelloNotes.newestGeneration:
      offer?.newest.generation = UInt32(truncatingIfNeeded: id.low)
      offer?.isConfirmed = id.low >> 32 & 1 != 0
    case HelloNotes.newestTime: offer?.newest.time = id.low
    case HelloNotes.lineage:
      offer?.lineage += [UInt32(truncatingIfNeeded: id.low), UInt32(id.low >> 32)].filter { $0 != .max }
    case HelloNotes.unverifiedTime: offer?.unverifiedTime = id.low
    case HelloNotes.divergence: offer?.seesDivergence = id.low & 1 != 0
    case HelloNotes.keys: offer?.keys = id.low
    case HelloNotes.run:
      history.append(DataHistory.Run(generation: UInt32(truncatingIfNeeded: id.low), id: UInt32(id.low >> 32)))
    case HelloNotes.runEnd: history.endOldestRun(at: id.low)
    default: break
    }
    return true
  }
}
