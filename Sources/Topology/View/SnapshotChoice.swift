import ServerWire
import Wire

/// What a node finds on its disk when it starts.
package struct SavedState: Equatable, Sendable {
  /// A node that saved snapshots.
  package struct Keeper: Equatable, Sendable {
    /// The id of its data directory.
    package let directory: UInt64
    /// Its name, for messages.
    package let name: String

    package init(directory: UInt64, name: String) {
      self.directory = directory
      self.name = name
    }
  }

  /// Identifies its data directory; 0 if it has none.
  package var directory: UInt64 = 0
  /// Its newest intact snapshot, and a newer one that is damaged, missing or not verified yet.
  package var file = SnapshotRank.none
  package var unusable = SnapshotRank.none
  package var isVerifying = false
  /// Whether nothing is known yet, because the directory is not open.
  package var isOpening = false
  /// The history of the directory's newest snapshot, verified or not; empty if there is none.
  package var history = DataHistory()
  /// See `SnapshotOffer`.
  package var unverifiedTime: UInt64 = 0
  package var isForeign = false
  /// The keepers as it knew them last, and when that was.
  package var keepers: [Keeper] = []
  package var known = SnapshotRank.none
  /// Whether `file` stands for a journal. Then `keepers` are the cluster's members, and a majority of them suffices.
  package var isJournal = false
  /// The cluster that wrote the journal.
  package var cluster: ClusterID = .none

  package init() {}
}

/// Decides which snapshot a new cluster starts with, and whether it has to wait for nodes that may have a newer one.
///
/// Each seeker announces its newest file, and the highest rank wins. A seeker makes all wait until it has heard the
/// keepers that it knows of, unless some file is newer than that knowledge: then the node with that file knows better,
/// and has to confirm that it waits for nobody. That node may crash, so all pass on the highest rank, and never
/// forget it. Members do so until the restore begins, since a node that joins has heard no seeker.
///
/// The highest rank wins only if it descends from all other files; otherwise an operator has to decide. The exception
/// is a file from a cluster of another name, which is not offered if any node has one of this name.
package struct SnapshotChoice: Sendable {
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
  private var own: SavedState?
  private var foreign: SavedState?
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
  /// Whether an operator has ended the wait.
  package private(set) var isForced = false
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

  package init() {}

  /// Sets what this node has on its disk.
  package mutating func update(_ saved: SavedState, now: UInt64) {
    if own == nil { started = now }
    var own = saved
    // The journal's manifest may have another cluster name than the directory's lineage.
    if !saved.isForeign { foreign = nil }
    if saved.isForeign, offersForeign != true {
      (foreign, own) = (saved, SavedState())
      (own.directory, own.isForeign) = (saved.directory, true)
    }
    self.own = own
    note(Newest(rank: own.file, isConfirmed: false, isOutdated: own.known.generation > own.file.generation))
  }

  /// The snapshot to restore. Once an operator has ended the wait, only the nodes that are there count.
  package var best: SnapshotRank {
    isForced ? heard.reduce(max(own?.file ?? .none, forcedChoice)) { max($0, $1.offer.file) } : newest.rank
  }

  /// Whether that snapshot has all writes: it is final, and nobody knows of a cluster that came after it.
  package var isLossless: Bool { best.isFinal && best == newest.rank && !newest.isOutdated }

  /// Whether this node's snapshot is the one to restore.
  package var prefersOwn: Bool { own.map { $0.file > .none && $0.file == best } == true && ownObstacle(.max) == nil }

  /// Notes what a seeker offers.
  package mutating func note(_ offer: SnapshotOffer?, from id: NodeID, _ address: PeerAddress, _ now: UInt64) {
    guard let offer else { return }
    heard.removeAll { $0.id == id }
    if heard.count < ClusterLimits.seekers { heard.append(Heard(id: id, address: address, offer: offer, time: now)) }
    if offer.isForced { isForced = true }
    note(ranksOf: offer, address)
  }

  /// Notes a member's `choice`. If an operator has made it, files that are only hearsay no longer count.
  package mutating func note(choice: SnapshotOffer, _ address: PeerAddress) {
    if choice.isForced { (isForced, forcedChoice) = (true, max(forcedChoice, choice.file)) }
    note(ranksOf: choice, address)
  }

  private mutating func note(ranksOf offer: SnapshotOffer, _ address: PeerAddress) {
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
    if own?.file == newest.rank, currentObstacle(now) == nil { newest.isConfirmed = true }
  }

  /// Extends the waits for other nodes by a time in which this node did not run.
  package mutating func discount(stall: UInt64, _ now: UInt64) { started = min(started + stall, now) }

  /// An operator wants to go on with the files that are there.
  package mutating func force() { isForced = true }

  /// What this node announces as a seeker.
  package func offer(_ now: UInt64) -> SnapshotOffer? {
    guard let own else { return nil }
    var offer = SnapshotOffer(own)
    offer.isForced = isForced
    (offer.newest, offer.isConfirmed) = (newest.rank, newest.isConfirmed && disputed != newest.rank)
    offer.isWaiting = ownObstacle(now) != nil
    offer.isOutdated = own.known.generation > own.file.generation
    return offer
  }

  /// What it announces as a member, until the restore begins.
  package var choice: SnapshotOffer {
    var choice = SnapshotOffer()
    (choice.file, choice.newest, choice.isConfirmed, choice.isOutdated) = (best, best, true, !isLossless)
    choice.isForced = isForced
    return choice
  }

  /// What must change before a cluster is founded, if anything.
  package func obstacle(_ now: UInt64) -> Waiting? {
    // The node with the best remaining file must learn of the operator's decision, or it would never claim the restore.
    guard !isForced else { return heard.first { !$0.offer.isForced }.map { .snapshot($0.address) } }
    return currentObstacle(now) ?? (newest.isConfirmed || own?.file == newest.rank ? nil : .snapshot(newest.address))
  }

  private func currentObstacle(_ now: UInt64) -> Waiting? {
    ownObstacle(now) ?? heard.first { $0.offer.isWaiting }.map { .snapshot($0.address) }
  }

  private func ownObstacle(_ now: UInt64) -> Waiting? {
    guard let own, !isForced else { return nil }
    if own.isOpening { return .openingDirectory }
    if foreign != nil, offersForeign == nil { return .verifyingSnapshot }
    if own.unusable > best { return own.isVerifying ? .verifyingSnapshot : .damagedSnapshot }
    if let lineageObstacle { return lineageObstacle }
    if disputed == best, own.file != best, !heard.contains(where: { $0.offer.file == best }) {
      return .snapshot(newest.address)
    }
    guard best <= max(own.known, own.file) else { return nil }
    if own.file.isFinal, own.file >= own.known, now >= started + Self.grace { return nil }
    if now >= started + Self.grace, hasMajorityOfJournals { return nil }
    let missing = missingKeepers
    return missing.isEmpty ? nil : .keepers(missing.map(\.name))
  }

  private var missingKeepers: [SavedState.Keeper] {
    (own?.keepers ?? []).filter { keeper in
      keeper.directory != own?.directory && !heard.contains { $0.offer.directory == keeper.directory }
    }
  }

  /// Whether most members of this node's previous cluster have returned with their data.
  private var hasMajorityOfJournals: Bool {
    guard let own, own.isJournal else { return false }
    let silent = own.keepers.count { keeper in
      heard.contains { $0.offer.directory == keeper.directory && $0.offer.file == .none }
    }
    return 2 * (missingKeepers.count + silent) < own.keepers.count
  }

  /// Whether the nodes continue a cluster of at least this size, and have waited long enough for the rest of it.
  /// `--expect` guards against a second cluster, which a majority of the journals rules out too.
  package func continues(atLeast size: UInt8, _ now: UInt64) -> Bool {
    now >= started + Self.majorityTimeout && own?.keepers.count ?? 0 >= size && hasMajorityOfJournals
  }

  /// Takes a member's beacon, and returns whether to found a cluster in spite of it. Survivors that do not hear all of
  /// the restarted nodes cannot elect a leader, and the journals continue as if the survivors were cut off completely.
  package mutating func supersedes(_ cluster: ClusterID, isLed: Bool, _ now: UInt64) -> Bool {
    guard cluster == own?.cluster else { return false }
    leaderlessSince = !isLed && hasMajorityOfJournals ? leaderlessSince ?? now : nil
    superseded = leaderlessSince.flatMap { now >= $0 + Self.majorityTimeout ? cluster : nil }
    return superseded != nil
  }

  // MARK: Lineage

  /// The history of a snapshot if this node has it; otherwise an empty one.
  package func history(of rank: SnapshotRank) -> DataHistory {
    guard let own, own.file == rank else { return DataHistory() }
    return own.history
  }

  /// Why this node must not join the cluster of a member, if there is a reason. A cluster that has only restored other
  /// data has no better claim than this node's snapshot. Nor has one that was founded empty by a minority of the nodes
  /// that this node's journal knows. The verdict lasts, even if clients write to it later.
  package mutating func objection(to cluster: ClusterID, _ hello: Hello, from member: PeerAddress) -> Waiting? {
    guard let own, !isForced else { return nil }
    let notes = hello.notes
    let isWeaker =
      notes.hasOnlyRestoredData || notes.offer != nil || own.isJournal && 2 * Int(hello.size) < own.keepers.count
    if own.isJournal, own.isVerifying, !notes.history.runs.isEmpty { return .verifyingSnapshot }
    if unrelated?.cluster != cluster, isWeaker, notes.history.excludes(SnapshotOffer(own)) {
      unrelated = (cluster, member)
    }
    return unrelated.flatMap { $0.cluster == cluster ? .otherCluster($0.member) : nil }
  }

  /// What must change before this node joins a cluster that has no data yet. Its journal would be restored there, so
  /// the conditions are those for founding one; a node that has joined hears no more offers.
  package func obstacle(toJoiningEmpty hello: Hello, _ now: UInt64) -> Waiting? {
    let isEmpty = !hello.isWritten && hello.notes.offer == nil && !hello.notes.hasOnlyRestoredData
    return isEmpty && own?.isJournal == true ? obstacle(now) : nil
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
  fileprivate init(_ saved: SavedState) {
    self.init()
    (directory, file, isForeign) = (saved.directory, saved.file, saved.isForeign)
    lineage = saved.history.runs.prefix(SnapshotOffer.maximumLineage).map(\.generation)
    (run, unverifiedTime) = (saved.history.runs.first?.id ?? 0, saved.unverifiedTime)
  }
}

extension DataHistory {
  /// Whether the data is known not to descend from a seeker's newest snapshot, or has forgotten too many runs to tell.
  fileprivate func excludes(_ offer: SnapshotOffer) -> Bool {
    guard let latest = offer.latest else { return false }
    return !(contains(latest, run: offer.run) ?? (runs.count < Self.maximumRuns))
  }
}
