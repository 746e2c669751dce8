import ServerWire
import Wire

// How the entries of the log change a `Recovery`.
extension Topology {
  /// Returns whether the step changed anything.
  mutating func take(_ step: Recovery.Step) -> Bool {
    guard permits(.journals) || !step.needsJournals else { return false }
    let before = recovery
    switch step {
    case .claim(let node, let source, let history, let base): claim(node, source, history, base: base)
    case .progress(let node, let percent): if restorer?.id == node { recovery.percent = min(percent, 100) }
    case .finish(let node, let isComplete):
      if restorer?.id == node { (recovery.phase, recovery.isComplete) = (.restored, isComplete) }
    case .release(let node): if restorer?.id == node { recovery.restorer = .none }
    case .abandon where !awaitsRestorer: if recovery.isColdStart { recovery.isForced = true }
    case .abandon:
      (recovery.phase, recovery.isColdStart, recovery.obstacle, disks.roster) = (.written, false, "", Roster())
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

  /// The cluster is about to take a client's first write. Returns whether that is news.
  mutating func markWritten() -> Bool {
    guard !takesWrites, !isRestoring else { return false }
    if !isWritten { writtenAt = index }
    if recovery.phase == .restored { recovery.phase = .written }
    requireDurableSettings()
    return true
  }

  private mutating func claim(_ node: NodeID, _ source: Recovery.Source, _ history: DataHistory, base: UInt32?) {
    guard member(node)?.state == .active else { return }
    guard recovery.source == nil else {
      // An import starts over, but loaded journals stay.
      if base == nil, mayRestore(source.rank) { (recovery.restorer, recovery.percent) = (node, 0) }
      if base != nil, isFoundedFromJournals, awaitsRestorer { recovery.restorer = node }
      return
    }
    guard base != 0, mayRestore(source.rank) else { return }
    (recovery.phase, recovery.source, recovery.restorer) = (.restoring, source, node)
    if permits(.dataHistory) { recordedHistory = foundingHistory(history) }
    if !isWritten { writtenAt = index }
    guard let base else { return }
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
    if recovery.isColdStart { endPreviousRun(resolution, offers) }
  }

  /// Records how much of the previous run a cold start has recovered.
  private mutating func endPreviousRun(_ resolution: Recovery.Resolution, _ offers: [Recovery.Offer]) {
    guard var source: Recovery.Source = recovery.source else { return }
    let margin: UInt64 = source.rank.isManifest ? 0 : Recovery.legacyTimeMargin
    (recovery.isColdStart, recovery.obstacle) = (false, "")
    source.isLossless = source.isLossless && resolution.interrupted.isEmpty
    var times: [UInt64] = offers.map(\.rank).filter { $0.generation == source.rank.generation }.map(\.time)
    if !source.rank.isManifest { times.append(source.rank.time) }
    let end: UInt64 = times.max() ?? 0
    // The data is as old as its oldest partition.
    let newest: UInt64 = source.rank.isManifest ? end : source.rank.time
    if let saved = resolution.rollbacks.last?.start, saved.generation == source.rank.generation, !source.rank.isFinal,
      saved.time + margin < newest
    {
      source.time -= min(source.time, newest - saved.time)
    }
    recovery.source = source
    // A quorum of the roster continues the previous run from its newest manifest. Any other start is a branch of it.
    guard disks.roster.isEmpty else {
      let manifests: [SnapshotRank] = disks.reports.map(\.inherited).filter { $0.generation == source.rank.generation }
      return recordedHistory.setEnd(manifests.reduce(source.rank, max).time, of: source.rank.generation)
    }
    recordedHistory.setEnd(end + (offers.count > 1 ? min(margin, .max - end) : 0), of: source.rank.generation)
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

extension Recovery.Step {
  /// Whether it needs `Feature.journals`. The other steps are older, and are encoded as another command.
  var needsJournals: Bool {
    switch self {
    case .claim(_, _, _, nil), .progress, .finish, .abandon, .release: false
    default: true
    }
  }
}
