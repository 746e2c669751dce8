import Wire

/// One change of the topology as an entry of the log. Lists let one entry change many partitions.
package enum TopologyCommand: Equatable, Sendable {
  /// Adds a member in state joining, or gives a known one its name, addresses and weight.
  case addMember(Member)
  /// Sets a member's state. `down` also fences every partition it owns: a dead node is one entry.
  case setState(NodeID, MemberState)
  /// Removes a member that owns nothing and is in no synced set; frees its slot.
  case removeMember(NodeID)
  /// Sets who should hold partitions.
  case place([Placement])
  /// Raises the epoch of active partitions and takes them from their owners.
  case fence([PartitionID])
  /// Gives fenced partitions an owner.
  case activate([Activation])
  /// Changes the synced set and the replication factor of active partitions. From `Feature.journals` on, it may also
  /// remove members from the set of a fenced partition that has no candidate.
  case resize([Resize])
  /// Makes members the candidates of fenced partitions.
  case choose([Choice])
  /// Gives active partitions to others that hold their whole logs, as their owners ask.
  case handOver([HandOver])
  /// The cluster is about to take its first write.
  case markWritten
  /// The cluster, never written, dissolves into another.
  case dissolve(ClusterID)
  /// Sets a map's settings.
  case setMap(MapEntry)
  /// Raises the feature level: all members understand it.
  case setLevel(UInt8)
  /// Sets how many copies of each partition are wanted; only from `Feature.copies` on.
  case setCopies(UInt8)
  /// Says more of a member; only from `Feature.memberDetails` on.
  case describe(NodeID, Details)
  /// Fences all partitions, and skips this many epochs of each, which members that are dead may have used; only from
  /// `Feature.skippedEpochs` on. From `Feature.dataHistory` on, it says when the survivors were last in touch with
  /// them, by the cluster's clock.
  case skipEpochs(UInt32, since: UInt64? = nil)
  /// Fences the partitions whose epochs are lower, and gives them this one: a snapshot has higher revisions than the
  /// cluster. This and the following ones need `Feature.restarts`.
  case raiseEpochs(Epoch)
  case setStorage(NodeID, MemberStorage)
  case recover(Recovery.Step)
  /// Sets the write floor. Needs `Feature.writeFloor`.
  case setFloor(UInt8)
  /// Records that a member that is down has asked to leave. Needs `Feature.writeFloor`.
  case requestLeave(NodeID)
  /// Asks every member for its copies of fenced partitions. Needs `Feature.eligibleCopies`.
  case survey([PartitionID])
  /// Needs `Feature.diskSets`.
  case disks(DiskLayout.Step)
  /// Adds members to `Topology.excluded`. Needs `Feature.exclusions`.
  case exclude([NodeID])

  /// The most members in one `exclude`, so that it fits into a datagram.
  package static let maximumExclusions: Int = 32

  /// What a member tells of itself besides what its JOIN has; see `Member`.
  package struct Details: Equatable, Sendable {
    /// MiB that it may use.
    package let memory: UInt32
    /// The copies that its operator asked for; 0 for no request.
    package let replicas: UInt8
    /// Its version of kvd, at most 255 bytes.
    package let version: String
    /// It lets go of what wasn't read lately when memory is full, if all others do.
    package let evicts: Bool
    /// Its zone; empty for none, and before `Feature.zones`.
    package var zone: String
    /// Empty before `Feature.advertisedAddresses`.
    package var advertised: AdvertisedAddresses
    /// `.none` before `Feature.journals`.
    package var journal: NodeID

    package init(
      memory: UInt32, replicas: UInt8, version: String, evicts: Bool = false, zone: String = "",
      advertised: AdvertisedAddresses = AdvertisedAddresses(), journal: NodeID = .none
    ) {
      self.journal = journal
      self.advertised = advertised
      self.zone = zone
      self.memory = memory
      self.evicts = evicts
      self.replicas = replicas
      self.version = version
    }
  }

  /// Who should hold one partition, the wanted owner first.
  package struct Placement: Equatable, Sendable {
    /// Which partition.
    package let partition: PartitionID
    /// Who should hold it, by slot.
    package let replicas: SlotList

    package init(partition: PartitionID, replicas: SlotList) {
      self.partition = partition
      self.replicas = replicas
    }
  }

  /// A fenced partition's new owner, in the epoch that the fence raised.
  package struct Activation: Equatable, Sendable {
    /// Which partition.
    package let partition: PartitionID
    /// The epoch it is meant for.
    package let epoch: Epoch
    /// The new owner.
    package let owner: MemberSlot
    /// The replication factor in force from then on.
    package let replicationFactor: UInt8
    /// Nobody who held it is left: it begins anew, empty.
    package let isLoss: Bool
    /// Those that hold the owner's whole log, the owner among them.
    package let synced: SlotList

    package init(
      partition: PartitionID, epoch: Epoch, owner: MemberSlot, replicationFactor: UInt8, isLoss: Bool, synced: SlotList
    ) {
      self.partition = partition
      self.epoch = epoch
      self.owner = owner
      self.replicationFactor = replicationFactor
      self.isLoss = isLoss
      self.synced = synced
    }
  }

  /// The candidate of a fence: of the members that promised, the one whose log goes furthest.
  package struct Choice: Equatable, Sendable {
    /// Which partition.
    package let partition: PartitionID
    /// The epoch it is meant for.
    package let epoch: Epoch
    /// The candidate: a holder, or after a survey any member.
    package let candidate: MemberSlot

    package init(partition: PartitionID, epoch: Epoch, candidate: MemberSlot) {
      self.partition = partition
      self.epoch = epoch
      self.candidate = candidate
    }
  }

  /// Another owner in the next epoch. Its owner asks for it when it has stopped taking writes and the other, one of the
  /// synced set, holds its whole log; so fence, promises, choice and activation are this one entry.
  package struct HandOver: Equatable, Sendable {
    /// Which partition.
    package let partition: PartitionID
    /// The epoch and the entry's version it is meant for.
    package let epoch: Epoch
    package let version: UInt32
    /// The next owner.
    package let successor: MemberSlot

    package init(partition: PartitionID, epoch: Epoch, version: UInt32, successor: MemberSlot) {
      self.partition = partition
      self.epoch = epoch
      self.version = version
      self.successor = successor
    }
  }

  /// A new synced set and replication factor, valid only for this epoch and version.
  package struct Resize: Equatable, Sendable {
    /// Which partition.
    package let partition: PartitionID
    /// The epoch it is meant for.
    package let epoch: Epoch
    /// The entry's version it is meant for.
    package let version: UInt32
    /// The replication factor in force from then on.
    package let replicationFactor: UInt8
    /// The new synced set, by slot.
    package let synced: SlotList

    package init(partition: PartitionID, epoch: Epoch, version: UInt32, replicationFactor: UInt8, synced: SlotList) {
      self.partition = partition
      self.epoch = epoch
      self.version = version
      self.replicationFactor = replicationFactor
      self.synced = synced
    }
  }
}

extension Topology {
  /// Carries a command out; returns whether it changed anything.
  package mutating func change(_ command: TopologyCommand) -> Bool {
    switch command {
    case .addMember(let member): return add(member)
    case .setState(let id, let state): return set(id, state)
    case .removeMember(let id): return remove(id)
    case .place(let placements): return forEach(placements) { $0.place($1) }
    case .fence(let partitions): return forEach(partitions) { $0.fence(Int($1.rawValue)) }
    case .activate(let activations): return forEach(activations) { $0.activate($1) }
    case .resize(let resizes): return forEach(resizes) { $0.resize($1) }
    case .choose(let choices): return forEach(choices) { $0.choose($1) }
    case .handOver(let handOvers): return forEach(handOvers) { $0.handOver($1) }
    case .setMap(let entry): return set(entry)
    case .setLevel(let level): return setLevel(level)
    case .setFloor(let floor): return setFloor(floor)
    case .requestLeave(let id): return requestLeave(id)
    case .exclude(let ids): return forEach(ids) { $0.exclude($1) }
    case .survey(let partitions): return forEach(partitions) { $0.survey(Int($1.rawValue)) }
    case .describe(let id, let details): return describe(id, details)
    case .skipEpochs(let count, let time): return skipEpochs(count, since: time)
    case .setCopies(let copies):
      guard permits(.copies), copies != self.copies, 1...Topology.maximumCopies ~= Int(copies) else { return false }
      self.copies = copies
    case .raiseEpochs(let epoch): return raiseEpochs(to: epoch)
    case .recover(let step): return take(step)
    case .disks(let step): return take(step)
    case .setStorage(let id, let storage): return setStorage(id, storage)
    case .markWritten: return markWritten()
    case .dissolve(let other):
      // The log orders the first write and the dissolution: whichever comes first rules the other out.
      guard !isWritten || hasOnlyRestoredData, other != cluster, other != .none else { return false }
      dissolved = other
    }
    return true
  }

  /// Whether any of the items changed anything; each is tried.
  private mutating func forEach<Item>(_ items: [Item], _ change: (inout Topology, Item) -> Bool) -> Bool {
    var changed = false
    for item in items where change(&self, item) { changed = true }
    return changed
  }

  private mutating func add(_ member: Member) -> Bool {
    if let slot = slot(of: member.id) {
      var known = member
      known.state = members[Int(slot)]!.state
      known.details = members[Int(slot)]!.details
      known.storage = members[Int(slot)]!.storage
      known.isLeavingWhileDown = members[Int(slot)]!.isLeavingWhileDown
      guard members[Int(slot)] != known else { return false }
      members[Int(slot)] = known
      return true
    }
    var new = member
    new.state = .joining
    if let free = members.firstIndex(where: { $0 == nil }) {
      members[free] = new
    } else {
      guard members.count < Topology.maximumMembers else { return false }
      members.append(new)
    }
    return true
  }

  private mutating func describe(_ id: NodeID, _ details: TopologyCommand.Details) -> Bool {
    guard permits(details.feature), let slot = slot(of: id) else { return false }
    var member = members[Int(slot)]!
    member.details = details
    guard members[Int(slot)] != member else { return false }
    members[Int(slot)] = member
    return true
  }

  private mutating func set(_ id: NodeID, _ state: MemberState) -> Bool {
    guard let slot = slot(of: id), members[Int(slot)]!.state != state else { return false }
    members[Int(slot)]!.isLeavingWhileDown =
      permits(.writeFloor) && state == .down && members[Int(slot)]!.hasAskedToLeave
    members[Int(slot)]!.state = state
    if state == .down {
      if !recovery.partitions.isEmpty { voidOffers() }
      for partition in partitions.indices {
        let entry = partitions[partition]
        if entry.isActive ? entry.owner == slot : entry.candidate == slot { _ = fence(partition) }
      }
    }
    return true
  }

  private mutating func remove(_ id: NodeID) -> Bool {
    guard let slot = slot(of: id), !voters.contains(id), !holdsPartitions(slot) else { return false }
    guard !disks.sets.contains(where: { $0.names(slot) }) else { return false }
    for partition in partitions.indices where partitions[partition].names(slot) {
      changed.insert(partition)
      if partitions[partition].owner == slot { partitions[partition].owner = nil }
      if partitions[partition].candidate == slot { partitions[partition].candidate = nil }
      // All members must count alike, and older ones count only changes of the replicas.
      if permits(.versionedRemovals) || partitions[partition].replicas.contains(slot) {
        partitions[partition].version += 1
      }
      partitions[partition].replicas.removeAll { $0 == slot }
    }
    members[Int(slot)] = nil
    excluded.remove(id)
    while let last = members.last, last == nil { members.removeLast() }
    return true
  }

  private mutating func exclude(_ id: NodeID) -> Bool {
    permits(.exclusions) && slot(of: id) != nil && excluded.insert(id).inserted
  }

  /// Whether a member may be made an owner or a candidate. Its end may stand in the log before an entry that was
  /// planned without knowing. The entry that says that it is down fences what it owns, once: so it must get no more.
  private func mayLead(_ slot: MemberSlot) -> Bool { members[Int(slot)]?.state != .down }

  private func isMember(_ slot: MemberSlot) -> Bool {
    guard Int(slot) < members.count, case .some = members[Int(slot)] else { return false }
    return true
  }

  /// Whether a list of slots is one that an entry may hold: members, each once.
  func isSound(_ slots: SlotList) -> Bool {
    for index in slots.indices {
      if !isMember(slots[index]) { return false }
      for earlier in 0..<index where slots[earlier] == slots[index] { return false }
    }
    return true
  }

  private mutating func place(_ placement: TopologyCommand.Placement) -> Bool {
    let index = Int(placement.partition.rawValue)
    guard isSound(placement.replicas), partitions[index].replicas != placement.replicas else { return false }
    partitions[index].replicas = placement.replicas
    partitions[index].version += 1
    changed.insert(index)
    #if DEBUG
      if mutation == .keepsVersions { partitions[index].version -= 1 }
    #endif
    return true
  }

  mutating func fence(_ partition: Int) -> Bool {
    // One that is fenced is fenced again only to be rid of its candidate.
    guard partitions[partition].isActive || partitions[partition].candidate != nil else { return false }
    partitions[partition].isActive = false
    inactive.insert(partition)
    partitions[partition].candidate = nil
    partitions[partition].epoch = Epoch(partitions[partition].epoch.rawValue + 1)
    partitions[partition].version += 1
    changed.insert(partition)
    partitions[partition].fencedAt = index
    #if DEBUG
      if mutation == .reusesEpochs { partitions[partition].epoch = Epoch(partitions[partition].epoch.rawValue - 1) }
      if mutation == .resetsVersions { partitions[partition].version = 1 }
    #endif
    return true
  }

  private mutating func survey(_ partition: Int) -> Bool {
    let entry: PartitionEntry = partitions[partition]
    guard permits(.eligibleCopies), !entry.isActive, entry.candidate == nil, !entry.isSurveyed else { return false }
    partitions[partition].surveyEpoch = entry.epoch
    partitions[partition].version += 1
    changed.insert(partition)
    return true
  }

  private mutating func skipEpochs(_ count: UInt32, since time: UInt64?) -> Bool {
    guard permits(.skippedEpochs), count > 0 else { return false }
    if let time { forkHistory(at: time) }
    let hasJournals: Bool = members.contains { ($0?.journal ?? .none) != .none }
    for partition in partitions.indices {
      // The dead may have moved the partition to any member.
      if permits(.eligibleCopies), isWritten, !hasJournals, !partitions[partition].isSurveyed {
        partitions[partition].surveyEpoch = partitions[partition].epoch
      }
      _ = fence(partition)
      let epoch = max(partitions[partition].epoch, cluster.firstEpoch).rawValue
      // At most half of what is left, so that epochs never run out by this.
      partitions[partition].epoch = Epoch(epoch + min(count, (UInt32.max - epoch) / 2))
      partitions[partition].version += 1
      changed.insert(partition)
    }
    // The dead may have continued any partition without the survivors.
    if isWritten, hasJournals {
      awaitJournals(Array(partitions.indices))
    } else if time != nil {
      recordLoss()
    }
    return true
  }

  private mutating func raiseEpochs(to epoch: Epoch) -> Bool {
    guard permits(.restarts) else { return false }
    let lower = partitions.indices.filter { partitions[$0].epoch < epoch }
    for partition in lower {
      _ = fence(partition)
      partitions[partition].epoch = epoch
      partitions[partition].version += 1
      changed.insert(partition)
    }
    return !lower.isEmpty
  }

  /// The lowest replication factor that a command can set. An owner may have asked before it learned of the floor.
  private var enforcedFloor: UInt8 { permits(.writeFloor) ? writeFloor : 1 }

  private mutating func activate(_ activation: TopologyCommand.Activation) -> Bool {
    let index = Int(activation.partition.rawValue)
    guard !partitions[index].isActive, partitions[index].epoch == activation.epoch else { return false }
    guard !recovery.partitions.contains(index) else { return false }
    guard isSound(activation.synced), activation.synced.contains(activation.owner), mayLead(activation.owner) else {
      return false
    }
    // Before the first owner there is no fence.
    if partitions[index].epoch == Epoch(0) { partitions[index].epoch = cluster.firstEpoch }
    partitions[index].isActive = true
    inactive.remove(index)
    // Without a candidate the partition starts empty, and earlier copies are of no use.
    let keepsEligible: Bool = permits(.eligibleCopies) && partitions[index].candidate != nil
    let factor: UInt8 = max(activation.replicationFactor, enforcedFloor)
    partitions[index].setSynced(activation.synced, factor: factor, keepsEligible: keepsEligible)
    partitions[index].candidate = nil
    partitions[index].surveyEpoch = Epoch(0)
    partitions[index].owner = activation.owner
    partitions[index].version += 1
    changed.insert(index)
    if activation.isLoss {
      partitions[index].losses &+= 1
      partitions[index].lostBefore = partitions[index].epoch
    }
    return true
  }

  private mutating func resize(_ resize: TopologyCommand.Resize) -> Bool {
    let index = Int(resize.partition.rawValue)
    let entry = partitions[index]
    guard entry.epoch == resize.epoch, entry.version == resize.version, isSound(resize.synced) else { return false }
    if entry.isActive {
      guard let owner = entry.owner, resize.synced.contains(owner) else { return false }
    } else {
      guard permits(.journals), entry.candidate == nil, !resize.synced.isEmpty,
        resize.synced.allSatisfy(entry.synced.contains)
      else { return false }
      if entry.owner.map(resize.synced.contains) != true { partitions[index].owner = resize.synced[0] }
    }
    let factor: UInt8 = max(resize.replicationFactor, min(enforcedFloor, entry.replicationFactor), 1)
    let keepsEligible: Bool = permits(.eligibleCopies)
    partitions[index].setSynced(resize.synced, factor: factor, keepsEligible: keepsEligible)
    partitions[index].version += 1
    changed.insert(index)
    return true
  }

  private mutating func choose(_ choice: TopologyCommand.Choice) -> Bool {
    let index = Int(choice.partition.rawValue)
    let entry = partitions[index]
    guard !entry.isActive, entry.epoch == choice.epoch, entry.candidate == nil else { return false }
    guard !recovery.partitions.contains(index) else { return false }
    guard isMember(choice.candidate), mayLead(choice.candidate) else { return false }
    if !entry.isHeld(by: choice.candidate) {
      guard entry.isSurveyed, !entry.holders.isFull else { return false }
      partitions[index].eligible.append(choice.candidate)
    }
    if permits(.dataHistory), isStalled(entry) { remnantCount &+= 1 }
    partitions[index].candidate = choice.candidate
    partitions[index].version += 1
    changed.insert(index)
    return true
  }

  private mutating func handOver(_ handOver: TopologyCommand.HandOver) -> Bool {
    let index = Int(handOver.partition.rawValue)
    let entry = partitions[index]
    guard entry.isActive, entry.epoch == handOver.epoch, entry.version == handOver.version else { return false }
    guard entry.synced.contains(handOver.successor), entry.owner != handOver.successor, mayLead(handOver.successor)
    else {
      return false
    }
    partitions[index].epoch = Epoch(entry.epoch.rawValue + 1)
    partitions[index].owner = handOver.successor
    partitions[index].version += 1
    changed.insert(index)
    partitions[index].fencedAt = self.index
    return true
  }
}
