import ServerWire
import Wire

/// Partitions that wait for copies in journals, after all nodes or too many of their holders have stopped.
///
/// Members load what they have and offer it. Once the offers suffice (`RecoveryTally`), their nodes enter the synced
/// set, and an ordinary fence chooses the furthest log.
package struct Recovery: Equatable, Sendable {
  /// What a member has loaded from its journal.
  package struct Offer: Equatable, Sendable {
    /// The numbers are in the topology's bytes.
    package enum Condition: UInt8, Sendable { case sealed, crashed, damaged, outOfMemory, unresponsive }

    /// The member, and the state of its journal.
    package let node: NodeID
    package var condition: Condition
    /// The copies in its memory, and those of them that have everything that it synced as a member of the synced set.
    package var loaded = PartitionSet()
    package var current = PartitionSet()
    /// The highest epoch that the journal knows of, and the rank of its data.
    package var epoch = Epoch(0)
    package var rank = SnapshotRank.none
    /// The time up to which the journal has all changes.
    package var savedUntil: UInt64 = 0

    package init(_ node: NodeID, _ condition: Condition) { (self.node, self.condition) = (node, condition) }
  }

  /// The partitions that stop waiting.
  package struct Resolution: Equatable, Sendable {
    /// All of them.
    package var partitions = PartitionSet()
    /// Those that may lack their last writes, and those that may lack more than that.
    package var interrupted = PartitionSet()
    package var uncertain = PartitionSet()
    /// Those that would lose no more without any one of their holders.
    package var redundant = PartitionSet()
    /// Replaces `Recovery.rollbacks`.
    package var rollbacks: [Rollback] = []

    package init() {}
  }

  /// A cluster whose data a later one has continued, and the generation that it had then.
  package struct Predecessor: Equatable, Sendable {
    /// As in its last manifest.
    package let cluster: ClusterID
    package let generation: UInt32

    package init(_ cluster: ClusterID, generation: UInt32) { (self.cluster, self.generation) = (cluster, generation) }
  }

  /// A change, as an entry of the log. Each may be applied twice.
  package enum Step: Equatable, Sendable {
    /// A node with the newest manifest begins a cold start, or takes over from one that is gone.
    case claim(NodeID, Restoration.Source, history: DataHistory, base: UInt32)
    /// The leader has found partitions whose holders have died.
    case begin(PartitionSet)
    /// Map settings from a manifest. The higher version wins.
    case mergeMaps([MapEntry])
    case offer(round: UInt32, Offer)
    case setObstacle(String)
    case resolve(round: UInt32, Resolution)
    /// A member of the previous cluster has not returned. It stays a member that is down, so that the cluster does not
    /// come to depend on a single node.
    case keepAbsent(Member)
    /// Sets `superseded`.
    case supersede([Predecessor])
  }

  /// The partitions that wait.
  package var partitions = PartitionSet()
  /// Grows whenever partitions are added, which voids the offers.
  package var round: UInt32 = 0
  package var offers: [Offer] = []
  /// Whether the partitions wait for the journals of the previous cluster.
  package var isColdStart = false
  /// What a cold start waits for, in at most 255 bytes, and whether an operator has ended that wait.
  package var obstacle = ""
  package var isForced = false
  /// If the cluster was founded from journals: the generation since which no snapshot has replaced their logs.
  package var base: UInt32 = 0
  /// By partition, how often it may have lost its last writes; empty if none has.
  package var interruptions: [UInt8] = []
  /// Those of this cluster and its predecessors, the newest last.
  package var rollbacks: [Rollback] = []
  /// Earlier clusters that this one has continued without all of their members, which may still be running.
  package var superseded: [Predecessor] = []

  /// Older ones are forgotten.
  package static var maximumSuperseded: Int { 8 }

  /// Epochs that a partition may have used without any journal recording them.
  fileprivate static var epochMargin: UInt32 { 64 }
  /// Milliseconds by which a journal that is not offered may be newer without counting as another history.
  fileprivate static var timeMargin: UInt64 { 3000 }
}

extension Topology {
  /// Whether the cluster's data was loaded from journals.
  package var isFoundedFromJournals: Bool { recovery.base != 0 }
  /// The logs in journals of earlier generations are not those of this cluster.
  package var journalBase: UInt32 { isFoundedFromJournals ? recovery.base : foundingGeneration }
  /// The generation of the cluster's first run.
  package var foundingGeneration: UInt32 { foundingHistory(DataHistory()).runs[0].generation }

  /// Whether a cold start has a single voter only because a member is missing. It must not continue like that.
  package var lacksVoters: Bool {
    recovery.isColdStart && voters.count == 1 && members.contains { $0?.state == .down }
      && members.count { $0?.state == .active } > 1
  }

  /// Whether every partition is in the journal of some member.
  package var isJournaled: Bool {
    let isSaved = members.map { $0?.storage.isJournaled == true }
    return isSaved.contains(true) && partitions.allSatisfy { $0.synced.contains { isSaved[Int($0)] } }
  }

  /// Whether some member that holds data has no data directory.
  package var hasVolatileMembers: Bool {
    members.contains { $0.map { $0.state != .joining && $0.journal == .none } ?? false }
  }

  /// The offers of the members that are running; nil until each one with a journal has made one.
  package var completeOffers: [Recovery.Offer]? {
    var offers: [Recovery.Offer] = []
    for case let member? in members where member.state != .down && member.journal != .none {
      guard let offer = recovery.offers.first(where: { $0.node == member.id }) else {
        if member.state == .joining { continue }
        return nil
      }
      offers.append(offer)
    }
    return offers
  }

  /// Returns whether the step changed anything.
  mutating func take(_ step: Recovery.Step) -> Bool {
    guard permits(.journals) else { return false }
    let before = recovery
    switch step {
    case .claim(let node, let source, let history, let base): return claim(node, source, history, base: base)
    case .begin(let set):
      awaitJournals(set.elements.filter { !partitions[$0].isActive && partitions[$0].candidate == nil })
    case .mergeMaps(let entries): return merge(entries)
    case .offer(let round, let offer):
      guard round == recovery.round, !recovery.partitions.isEmpty, slot(of: offer.node) != nil else { return false }
      guard !recovery.offers.contains(offer) else { return false }
      recovery.offers = recovery.offers.filter { $0.node != offer.node && slot(of: $0.node) != nil } + [offer]
    case .setObstacle(let text): if recovery.isColdStart { recovery.obstacle = text }
    case .resolve(let round, let resolution): if round == recovery.round { resolve(resolution) }
    case .keepAbsent(let member): return keep(absent: member)
    case .supersede(let clusters): if recovery.isColdStart { recovery.superseded = clusters }
    }
    return recovery != before
  }

  private mutating func claim(_ node: NodeID, _ source: Restoration.Source, _ history: DataHistory, base: UInt32)
    -> Bool
  {
    guard restoration?.source == nil else {
      guard isFoundedFromJournals, awaitsRestorer, member(node)?.state == .active else { return false }
      restoration?.restorer = node
      return true
    }
    guard base > 0, take(.claim(node, source, history: history)) else { return false }
    // The offers will tell how far the previous run got.
    recordedHistory.setEnd(.max, of: source.rank.generation)
    for partition in partitions.indices {
      _ = fence(partition)
      partitions[partition].synced = []
      partitions[partition].eligible = []
      partitions[partition].version += 1
      changed.insert(partition)
    }
    (recovery.base, recovery.isColdStart) = (base, true)
    awaitJournals(Array(partitions.indices))
    return true
  }

  private mutating func keep(absent member: Member) -> Bool {
    guard recovery.isColdStart, !members.contains(where: { $0?.id == member.id || $0?.journal == member.journal }),
      change(.addMember(member))
    else { return false }
    members[Int(slot(of: member.id)!)]!.state = .down
    return true
  }

  /// Adds fenced partitions to the recovery.
  mutating func awaitJournals(_ fenced: [Int]) {
    guard !fenced.allSatisfy(recovery.partitions.contains) else { return }
    for partition in fenced { recovery.partitions.insert(partition) }
    voidOffers()
  }

  /// Begins a new round, so that no resolution that relies on an earlier offer takes effect.
  mutating func voidOffers() { (recovery.round, recovery.offers) = (recovery.round + 1, []) }

  private mutating func merge(_ entries: [MapEntry]) -> Bool {
    let newer = entries.filter(wouldMerge)
    for entry in newer where wouldMerge(entry) { maps = maps.filter { $0.name != entry.name } + [entry] }
    return !newer.isEmpty
  }

  /// Whether `mergeMaps` would change a map.
  package func wouldMerge(_ entry: MapEntry) -> Bool {
    let known = settings(of: entry.name).version
    return entry.settings.version > known && (known > 0 || maps.count < Topology.maximumMaps)
  }

  private mutating func resolve(_ resolution: Recovery.Resolution) {
    let active = members.indices.filter { members[$0]?.state == .active }.map(MemberSlot.init)
    guard let offers = completeOffers, !active.isEmpty else { return }
    let epoch = offers.reduce(cluster.firstEpoch.rawValue) { max($0, $1.epoch.rawValue &+ Recovery.epochMargin) }
    let slots = offers.map { slot(of: $0.node)! }
    if !resolution.partitions.all(sharedWith: recovery.partitions).isEmpty { recovery.rollbacks = resolution.rollbacks }
    for partition in resolution.partitions.all(sharedWith: recovery.partitions) {
      recovery.partitions.remove(partition)
      let offered = offers.indices.filter { offers[$0].loaded.contains(partition) }
      let holders = offered.filter { offers[$0].current.contains(partition) } + offered
      // Any holder may have the furthest log. With a factor of 1 the fence waits for all, and with 3 for all but one.
      partitions[partition].replicationFactor = resolution.redundant.contains(partition) ? 3 : 1
      resume(partition, with: holders.map { slots[$0] }, epoch: Epoch(epoch), spare: active[partition % active.count])
      if resolution.uncertain.contains(partition) { remnantCount &+= 1 }
      guard resolution.interrupted.contains(partition), !recovery.isColdStart else { continue }
      if recovery.interruptions.isEmpty { recovery.interruptions = Array(repeating: 0, count: partitionCount) }
      recovery.interruptions[partition] &+= 1
    }
    if recovery.partitions.isEmpty { recovery.offers = [] }
    if !resolution.uncertain.isEmpty { recordLoss() }
    guard recovery.isColdStart, var source = restoration?.source else { return }
    (recovery.isColdStart, recovery.obstacle) = (false, "")
    source.isLossless = source.isLossless && resolution.interrupted.isEmpty
    var times: [UInt64] = offers.map(\.rank).filter { $0.generation == source.rank.generation }.map(\.time)
    if !source.rank.isManifest { times.append(source.rank.time) }
    let end: UInt64 = times.max() ?? 0
    // The data is as old as its oldest partition.
    let newest: UInt64 = source.rank.isManifest ? end : source.rank.time
    if let saved = resolution.rollbacks.last?.start, saved.generation == source.rank.generation, !source.rank.isFinal,
      saved.time + Recovery.timeMargin < newest
    {
      source.time -= min(source.time, newest - saved.time)
    }
    restoration?.source = source
    // A quorum of the roster continues the previous run from its newest manifest. Any other start is a branch of it.
    guard disks.roster.isEmpty else {
      let manifests: [SnapshotRank] = disks.reports.map(\.inherited).filter { $0.generation == source.rank.generation }
      return recordedHistory.setEnd(manifests.reduce(source.rank, max).time, of: source.rank.generation)
    }
    let margin = offers.count > 1 ? min(Recovery.timeMargin, .max - end) : 0
    recordedHistory.setEnd(end + margin, of: source.rank.generation)
  }

  /// Makes the running holders of a partition its synced set, in a new epoch.
  private mutating func resume(_ partition: Int, with holders: [MemberSlot], epoch: Epoch, spare: MemberSlot) {
    var entry = partitions[partition]
    (entry.synced, entry.eligible) = (entry.holders.filter { members[Int($0)]!.state != .down }, [])
    for slot in holders where !entry.synced.contains(slot) && !entry.synced.isFull { entry.synced.append(slot) }
    let isLost = entry.synced.isEmpty
    if isLost { entry.synced = [entry.replicas.first { members[Int($0)]!.state == .active } ?? spare] }
    if entry.owner.map(entry.synced.contains) != true { entry.owner = entry.synced[0] }
    // The placement may still be that for the founders alone. The owner would then drop the other copies.
    let places = entry.synced.filter { members[Int($0)]!.state == .active }.prefix(Int(copies))
    if entry.replicas.count < places.count { entry.replicas = SlotList(Array(places)) }
    (entry.epoch, entry.fencedAt) = (Epoch(max(entry.epoch, epoch).rawValue + 1), index)
    entry.version += 1
    partitions[partition] = entry
    changed.insert(partition)
    // A lone node has no fence to answer, and so does not pay for replication.
    guard isLost || memberCount == 1 else { return }
    let activation = TopologyCommand.Activation(
      partition: PartitionID(UInt16(partition)), epoch: entry.epoch, owner: entry.synced[0],
      replicationFactor: max(UInt8(clamping: possibleCopies), writeFloor), isLoss: isLost, synced: entry.synced)
    _ = change(.activate([activation]))
  }
}
