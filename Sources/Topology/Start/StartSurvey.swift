import ServerWire
import Wire

/// Collects what the starting nodes have on their disks, and derives the facts for the `StartDecision`.
///
/// Each seeker announces its newest file, and the highest rank wins. A seeker makes all wait until it has heard the
/// keepers that it knows of, unless some file is newer than that knowledge: then the node with that file knows better,
/// and has to confirm that it waits for nobody. That node may crash, so all pass on the highest rank, and never
/// forget it. Members do so until the restore begins, since a node that joins has heard no seeker.
///
/// The highest rank wins only if it descends from all other files; otherwise an operator has to decide. The exception
/// is a file from a cluster of another name, which is not offered if any node has one of this name.
package struct StartSurvey: Sendable {
  private struct Heard {
    let id: NodeID
    let address: PeerAddress
    let offer: SnapshotOffer
    let time: UInt64
  }

  /// The newest snapshot that any node has spoken of.
  private struct Newest {
    var rank = SnapshotRank.none
    /// See `SnapshotOffer`.
    var isConfirmed = true
    var isOutdated = false
    /// Who spoke of it first.
    var address = PeerAddress.none
  }

  /// What this node offers, and what it has found but holds back because it is foreign.
  private var own: Inventory?
  private var foreign: Inventory?
  /// Whether a foreign file is offered; nil until that is decided.
  private var offersForeign: Bool?
  /// The generation that is known to contain this node's data.
  private var successor: UInt32?
  /// The newest snapshot, if the nodes that have it were waiting when they were last heard. That outweighs an earlier
  /// confirmation: the operator may have removed them.
  private var disputed: SnapshotRank?
  private var started: UInt64 = 0
  private var heard: [Heard] = []
  private var newest = Newest()
  /// Whether an operator has ended the wait, and which of several histories is to be kept.
  private var wasForced: Bool = false
  private var chosen: SnapshotRank?
  private var forcedChoice = SnapshotRank.none
  /// A cluster that was restored without this node's data, and the member that said so.
  private var unrelated: (cluster: ClusterID, member: PeerAddress)?
  /// Since when the cluster of this node's journal has had no leader, although most of its journals are here.
  private var leaderlessSince: UInt64?
  /// That cluster, once this node has stopped waiting for it.
  package private(set) var superseded: ClusterID?

  /// Nanoseconds for which an offer counts, and for which a node with a final snapshot waits for the other keepers.
  private static var memory: UInt64 { 3_000 * ClusterLimits.millisecond }
  private static var grace: UInt64 { 2_000 * ClusterLimits.millisecond }
  /// Nanoseconds for which a majority of the journals waits for `--expect`, and for survivors to elect a leader.
  private static var majorityTimeout: UInt64 { 8_000 * ClusterLimits.millisecond }

  /// Whether `--expect` was given, which is the operator's consent to resume a stopped cluster with so many nodes.
  private let isSizeExplicit: Bool

  package init(isSizeExplicit: Bool = false) { self.isSizeExplicit = isSizeExplicit }

  /// Sets what this node has on its disk.
  package mutating func update(_ saved: Inventory, now: UInt64) {
    if own == nil { started = now }
    var own = saved
    // The journal's manifest may have another cluster name than the directory's lineage.
    if !saved.isForeign { foreign = nil }
    if saved.isForeign, offersForeign != true {
      (foreign, own) = (saved, Inventory())
      (own.directory, own.isForeign) = (saved.directory, true)
    }
    self.own = own
    note(Newest(rank: own.file, isConfirmed: false, isOutdated: own.known.generation > own.file.generation))
  }

  /// The snapshot to restore. Once an operator has ended the wait, only the nodes that are there count.
  package var best: SnapshotRank {
    if let chosen { return chosen }
    return isForced ? heard.reduce(max(own?.file ?? .none, forcedChoice)) { max($0, $1.offer.file) } : newest.rank
  }

  /// Whether that snapshot has all writes: it is final, and nobody knows of a cluster that came after it.
  package var isLossless: Bool { best.isFinal && best == newest.rank && !newest.isOutdated }

  /// Whether this node's snapshot is the one to restore.
  package var prefersOwn: Bool { own.map { $0.file > .none && $0.file == best } == true && ownObstacle(.max) == nil }

  /// Notes what a seeker offers.
  package mutating func note(_ offer: SnapshotOffer?, from id: NodeID, _ address: PeerAddress, _ now: UInt64) {
    guard let offer else { return }
    // The order stays the same, so that messages keep naming the same node.
    let latest: Heard = Heard(id: id, address: address, offer: offer, time: now)
    if let index: Int = heard.firstIndex(where: { $0.id == id }) {
      heard[index] = latest
    } else if heard.count < ClusterLimits.seekers {
      heard.append(latest)
    }
    // An operator who did not know of the other history has not chosen between them.
    if offer.isForced, offer.isChosen || !seesDivergence { wasForced = true }
    note(ranksOf: offer, address)
  }

  /// Notes a member's `choice`. If an operator has made it, files that are only hearsay no longer count.
  package mutating func note(choice: SnapshotOffer, _ address: PeerAddress) {
    if choice.isForced { (wasForced, forcedChoice) = (true, max(forcedChoice, choice.file)) }
    note(ranksOf: choice, address)
  }

  private mutating func note(ranksOf offer: SnapshotOffer, _ address: PeerAddress) {
    if offer.isChosen { chosen = max(chosen ?? .none, offer.newest) }
    note(Newest(rank: offer.file, isConfirmed: false, isOutdated: offer.isOutdated, address: address))
    note(Newest(rank: offer.newest, isConfirmed: offer.isConfirmed, address: address))
  }

  private mutating func note(_ other: Newest) {
    if other.rank > newest.rank { newest = other }
    guard other.rank == newest.rank else { return }
    newest.isConfirmed = newest.isConfirmed || other.isConfirmed
    newest.isOutdated = newest.isOutdated || other.isOutdated
  }

  /// Forgets seekers that have fallen silent, and confirms this node's snapshot if nobody may have a newer one.
  package mutating func tick(_ now: UInt64) {
    heard.removeAll { $0.time + Self.memory < now }
    if let foreign, offersForeign == nil {
      if heard.contains(where: { !$0.offer.isForeign && ($0.offer.file.generation > 0 || !$0.offer.lineage.isEmpty) }) {
        offersForeign = false
      } else if now >= started + Self.grace {
        offersForeign = true
        update(foreign, now: now)
      }
    }
    if !holders.isEmpty, lineageObstacle == nil { successor = best.generation }
    let owners = heard.filter { $0.offer.file == best }
    if !owners.isEmpty { disputed = owners.allSatisfy(\.offer.isWaiting) && best > .none ? best : nil }
    if own?.file == newest.rank, obstacle(facts(now)) == nil { newest.isConfirmed = true }
  }

  /// Extends the waits for other nodes by a time in which this node did not run.
  package mutating func discount(stall: UInt64, _ now: UInt64) { started = min(started + stall, now) }

  /// An operator wants to go on with the files that are there.
  package mutating func force() { wasForced = true }

  /// An operator wants the newest data of this node's run, whatever the other nodes have.
  package mutating func keepOwnHistory() {
    guard let own, own.file > .none else { return }
    let sameRun: [SnapshotOffer] = heard.map(\.offer).filter {
      $0.file.generation == own.file.generation && $0.run == own.history.runs.first?.id
    }
    (wasForced, chosen) = (true, sameRun.map(\.file).reduce(own.file, max))
  }

  /// Whether an operator has ended the wait. A journal that is being read without trouble is still waited for.
  package var isForced: Bool { wasForced && own?.isScanningJournal != true }

  /// Whether the present nodes have several histories, so that an operator has to choose one.
  package var hasSeveralHistories: Bool { seesDivergence || heard.contains(where: \.offer.seesDivergence) }
  private var seesDivergence: Bool { if case .otherData = lineageObstacle { true } else { false } }

  /// What the present nodes have saved. The address of this node is nil.
  package var savedData: [(address: PeerAddress?, offer: SnapshotOffer)] {
    ((own.map { [(nil, SnapshotOffer($0))] } ?? []) + heard.map { ($0.address, $0.offer) }).filter { $1.latest != nil }
  }

  /// The name that the node with a directory had in this node's last cluster.
  package func name(ofDirectory id: UInt64) -> String? {
    own?.keepers.first { $0.directory == id && !$0.name.isEmpty }?.name
  }

  /// Whether this node was the only member of its cluster, so that no other one has to be waited for.
  package var resumesAlone: Bool { own?.roster.allSeats.count == 1 && own?.keepers.count == 1 }

  /// What this node announces as a seeker.
  package func offer(_ now: UInt64) -> SnapshotOffer? {
    guard let own else { return nil }
    var offer = SnapshotOffer(own)
    offer.isForced = isForced
    (offer.newest, offer.isConfirmed) = (newest.rank, newest.isConfirmed && disputed != newest.rank)
    offer.isWaiting = ownObstacle(now) != nil
    if let chosen { (offer.newest, offer.isChosen) = (chosen, true) }
    offer.isOutdated = own.known.generation > own.file.generation
    (offer.isDisplaced, offer.seesDivergence) = (isDisplaced, seesDivergence)
    return offer
  }

  /// What it announces as a member, until the restore begins.
  package var choice: SnapshotOffer {
    var choice = SnapshotOffer()
    (choice.file, choice.newest, choice.isConfirmed, choice.isOutdated) = (best, best, true, !isLossless)
    (choice.isForced, choice.isChosen) = (isForced, chosen != nil)
    return choice
  }

  /// What must change before a cluster is founded, if anything.
  ///
  /// - Parameter silent: the addresses in `--join` that may still answer.
  package func obstacle(_ now: UInt64, silent: [PeerAddress] = []) -> Waiting? {
    // The node with the best remaining file must learn of the operator's decision, or it would never claim the restore.
    if isForced, let unaware: Heard = heard.first(where: { !$0.offer.isForced }) { return .snapshot(unaware.address) }
    var facts: StartFacts = facts(now)
    facts.awaitsAddresses = best == .none && !silent.isEmpty
    return obstacle(facts, silent: silent)
  }

  /// How this node loads its data, once a new cluster has chosen that.
  ///
  /// - Parameter stop: nil unless the node has both a journal and a final snapshot.
  package func decision(_ stop: OrderlyStop?, isGraceOver: Bool) -> StartDecision {
    var facts: StartFacts = StartFacts()
    facts.source = own?.journal == nil ? .snapshot : .journal
    (facts.isForced, facts.mayBranch, facts.isGraceOver) = (isForced, mayBranch, isGraceOver)
    if let stop, stop.shortfall != .none { (facts.shortfall, facts.attendance) = (stop.shortfall, stop.attendance) }
    return StartDecision(facts)
  }

  /// The reason for which this node makes the others wait.
  private func ownObstacle(_ now: UInt64) -> Waiting? {
    var facts: StartFacts = facts(now)
    facts.isPeerWaiting = isHolderMissing
    return obstacle(facts)
  }

  private func facts(_ now: UInt64) -> StartFacts {
    var facts: StartFacts = StartFacts()
    (facts.isForced, facts.isGraceOver) = (isForced, now >= started + Self.grace)
    facts.isPeerWaiting =
      isHolderMissing || heard.contains(where: \.offer.isWaiting) || !newest.isConfirmed && own?.file != newest.rank
    guard let own else { return facts }
    if foreign != nil && offersForeign == nil {
      facts.directory = .reading
    } else if let unread: Inventory.Unread = own.unread, unread.mayOutrank(best) {
      facts.directory = unread.isDamaged ? .unreadable : .reading
    }
    facts.hasDiverged = lineageObstacle != nil
    guard best <= max(own.known, own.file) else { return facts }
    facts.source = own.hasJournal ? .journal : .snapshot
    facts.attendance = missingKeepers.isEmpty ? .all : hasMajorityOfJournals ? .quorum : .minority
    (facts.isSingleCrash, facts.mayBranch) = (isSingleCrash, mayBranch)
    return facts
  }

  /// Describes the decision for the operator, if it is to wait.
  private func obstacle(_ facts: StartFacts, silent: [PeerAddress] = []) -> Waiting? {
    guard case .wait(let reason) = StartDecision(facts) else { return nil }
    return switch reason {
    case .reading: own?.unread == .directory ? .openingDirectory : .verifyingSnapshot
    case .unreadable: .damagedSnapshot
    case .divergence: facts.cluster == .written ? unrelated.map { .otherCluster($0.member) } : lineageObstacle
    case .missingDirectories: .keepers(missingKeepers.map(\.name))
    case .addresses: .silentAddresses(silent)
    case .peer:
      .snapshot(isHolderMissing ? newest.address : heard.first(where: \.offer.isWaiting)?.address ?? newest.address)
    }
  }

  /// Whether the nodes with the newest data were waiting, and have fallen silent.
  private var isHolderMissing: Bool {
    own != nil && disputed == best && own?.file != best && !heard.contains { $0.offer.file == best }
  }

  /// Whether this node has all data of a stopped cluster, and may use it without a quorum. Earlier versions always did.
  package var mayBranch: Bool {
    own.map { $0.file.isFinal && $0.file >= $0.known && ($0.roster.isEmpty || isSizeExplicit) } ?? false
  }

  private func isPresent(_ directory: UInt64) -> Bool {
    directory == own?.directory || directory != 0 && heard.contains { $0.offer.directory == directory }
  }

  /// The absent members, and the absent seats of the roster if it has no quorum without them.
  private var missingKeepers: [Inventory.Keeper] {
    guard let own else { return [] }
    let seats: [Roster.Seat] = own.roster.isQuorum { isPresent($0.directory) } ? [] : own.roster.allSeats
    var missing: [Inventory.Keeper] = []
    for keeper in own.keepers + (own.journal?.serving ?? [])
      + seats.map({ Inventory.Keeper(directory: $0.directory, name: $0.name) })
    where !isPresent(keeper.directory) && !missing.contains(where: { $0.directory == keeper.directory }) {
      missing.append(keeper)
    }
    return missing
  }

  /// Whether a quorum of the previous cluster's roster has returned with its data.
  private var hasMajorityOfJournals: Bool {
    guard let own, own.hasJournal else { return false }
    func hasData(_ directory: UInt64) -> Bool {
      isPresent(directory) && !heard.contains { $0.offer.directory == directory && $0.offer.file == .none }
    }
    guard own.roster.isEmpty else { return own.roster.isQuorum { hasData($0.directory) } }
    return 2 * own.keepers.count { hasData($0.directory) } > own.keepers.count
  }

  /// See `SnapshotOffer`. A single stale directory must not take a running cluster out of service.
  private var isDisplaced: Bool {
    guard let own, unrelated != nil, !isForced, hasMajorityOfJournals else { return false }
    return own.keepers.count { isPresent($0.directory) } > 1
  }

  /// One crash must lose no confirmed write, and a missing member may be running with those that were not synced.
  private var isSingleCrash: Bool {
    guard let own, own.journal?.serving.allSatisfy({ isPresent($0.directory) }) == false else { return false }
    return Set(([SnapshotOffer(own)] + heard.map(\.offer)).filter(\.hasCrashed).map(\.directory)).count == 1
  }

  /// Whether the nodes continue a cluster that had most of the expected nodes, and have waited long enough for the
  /// rest. `--expect` guards against a second cluster, which a majority of the journals rules out too.
  package func continues(expecting size: UInt8, _ now: UInt64) -> Bool {
    guard let own, now >= started + Self.majorityTimeout else { return false }
    return max(own.keepers.count, own.roster.seats.count) > size / 2 && hasMajorityOfJournals
  }

  /// Takes a member's beacon, and returns whether to found a cluster in spite of it. Survivors that do not hear all of
  /// the restarted nodes cannot elect a leader, and the journals continue as if the survivors were cut off completely.
  package mutating func supersedes(_ cluster: ClusterID, isLed: Bool, _ now: UInt64) -> Bool {
    guard cluster == own?.journal?.cluster else { return false }
    leaderlessSince = !isLed && hasMajorityOfJournals && !isSingleCrash ? leaderlessSince ?? now : nil
    superseded = leaderlessSince.flatMap { now >= $0 + Self.majorityTimeout ? cluster : nil }
    return superseded != nil
  }

  // MARK: Lineage

  /// The history of a snapshot if this node has it; otherwise an empty one.
  package func history(of rank: SnapshotRank) -> DataHistory {
    guard let own, own.file == rank else { return DataHistory() }
    return own.history
  }

  /// What must change before this node joins the cluster of a member, if anything.
  package mutating func obstacle(toJoining cluster: ClusterID, _ hello: Hello, from member: PeerAddress, _ now: UInt64)
    -> Waiting?
  {
    let notes: HelloNotes = hello.notes
    if notes.requiresDirectory, own?.directory ?? 0 == 0 { return .needsDirectory(member) }
    guard let own else { return nil }
    let isRestored: Bool = notes.hasOnlyRestoredData || notes.offer != nil
    guard hello.isWritten || isRestored else {
      // A journal would be restored into that cluster, and a node that has joined hears no more offers.
      var facts: StartFacts = own.hasJournal ? facts(now) : StartFacts()
      facts.cluster = .unwritten
      return isForced ? obstacle(now) : obstacle(facts)
    }
    var offer: SnapshotOffer = SnapshotOffer(own)
    // Survivors cannot use a later snapshot of their own run, which does not name its cluster. It is set aside.
    if !own.hasJournal, !isRestored { (offer.file, offer.unverifiedTime) = (.none, 0) }
    // The directory has nothing but the file of `--restore`, which never overrules a running cluster.
    let isImport: Bool = offer.isUnwritten && offer.lineage.dropFirst() == [0]
    // A survivor that was told to give up its branch has no more than the run that the cluster has continued.
    let isAbandoned: Bool =
      own.journal?.isUnservedBranch == true && notes.history.continues(offer.lineage.dropFirst().first)
    // The verdict lasts, because members of 0.4.0 stop announcing their history.
    if unrelated?.cluster != cluster, own.journal?.cluster != cluster, !isImport, !isAbandoned,
      notes.history.excludes(offer) || notes.history.predates(durable: own.journal?.durable ?? .none)
    {
      unrelated = (cluster, member)
    }
    var facts: StartFacts = StartFacts()
    (facts.cluster, facts.isForced, facts.hasDiverged) = (.written, isForced, unrelated?.cluster == cluster)
    if own.isScanningJournal, !notes.history.runs.isEmpty { facts.directory = .reading }
    // A member makes no offers, so the other seekers must learn of the operator's decision before this node joins.
    if facts.isForced, facts.hasDiverged,
      let unaware: Heard = heard.first(where: { !$0.offer.isForced && (chosen != nil || !$0.offer.seesDivergence) })
    {
      return .snapshot(unaware.address)
    }
    return obstacle(facts)
  }

  /// The other nodes that have a file of the newest generation.
  private var holders: [Heard] { heard.filter { $0.offer.file.generation == best.generation } }

  /// Why the newest snapshot may lack the data of another one.
  private var lineageObstacle: Waiting? {
    guard let own, best.generation > 0 else { return nil }
    let (mine, holders) = (SnapshotOffer(own), holders)
    let newestOffers = holders.map(\.offer) + (own.file.generation == best.generation ? [mine] : [])
    /// Nil if no node can tell.
    func isContained(_ offer: SnapshotOffer) -> Bool? {
      guard let generation = offer.latest?.generation, generation <= best.generation else { return true }
      // Only the holder knows at which point its history left each run.
      if history(of: best).excludes(offer) { return false }
      guard !offer.lineage.isEmpty else { return true }
      let verdicts = newestOffers.compactMap { $0.descends(from: offer) }
      if generation == best.generation { return !verdicts.contains(false) }
      return verdicts.isEmpty ? nil : verdicts.contains(true)
    }
    if let other = heard.first(where: { isContained($0.offer) == false }) {
      return .otherData(
        newest: own.file.generation == best.generation ? nil : holders.first?.address, older: other.address)
    }
    guard successor != best.generation, isContained(mine) != true else { return nil }
    guard let holder = holders.first else { return .snapshot(newest.address) }
    // Without a lineage, a keeper of this node's last cluster is trusted to have continued it.
    let isKeeper = holders.contains { holder in own.keepers.contains { $0.directory == holder.offer.directory } }
    return isContained(mine) == nil && isKeeper ? nil : .otherData(newest: holder.address, older: nil)
  }
}

extension SnapshotOffer {
  fileprivate init(_ saved: Inventory) {
    self.init()
    (directory, file, isForeign) = (saved.directory, saved.file, saved.isForeign)
    lineage = saved.history.runs.prefix(SnapshotOffer.maximumLineage).map(\.generation)
    (run, unverifiedTime) = (saved.history.runs.first?.id ?? 0, saved.unverifiedTime)
    guard let journal: Inventory.Journal = saved.journal else { return }
    (hasCrashed, isUnwritten, keys) = (journal.hasCrashed, journal.isUnwritten, journal.keys)
  }
}

extension DataHistory {
  /// Whether the data is known not to descend from a seeker's newest snapshot, or has forgotten too many runs to tell.
  fileprivate func excludes(_ offer: SnapshotOffer) -> Bool {
    guard let latest = offer.latest else { return false }
    if continues(offer.equivalentGeneration) {
      return false
    }
    return !(contains(latest, run: offer.run) ?? !hasForgottenRuns)
  }
}
