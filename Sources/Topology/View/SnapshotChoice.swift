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
  /// Its newest intact snapshot, and a newer one that is damaged or missing.
  package var file = SnapshotRank.none
  package var damaged = SnapshotRank.none
  /// The keepers as it knew them last, and when that was.
  package var keepers: [Keeper] = []
  package var known = SnapshotRank.none

  package init() {}
}

/// Decides which snapshot a new cluster starts with, and whether it has to wait for nodes that may have a newer one.
///
/// Each seeker announces its newest file, and the highest rank wins. A seeker makes all wait until it has heard the
/// keepers that it knows of, unless some file is newer than that knowledge: then the node with that file knows better,
/// and has to confirm that it waits for nobody. That node may crash, so all pass on the highest rank, and never
/// forget it. Members do so until the restore begins, since a node that joins has heard no seeker.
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

  private var own: SavedState?
  private var started: UInt64 = 0
  private var heard: [Heard] = []
  private var newest = Newest()
  private var isForced = false

  /// Nanoseconds for which an offer counts, and for which a node with a final snapshot waits for the other keepers.
  private static var memory: UInt64 { 3_000 * ClusterLimits.millisecond }
  private static var grace: UInt64 { 2_000 * ClusterLimits.millisecond }

  package init() {}

  package init(_ own: SavedState, now: UInt64) {
    self.own = own
    started = now
    note(Newest(rank: own.file, isConfirmed: false, isOutdated: own.known.generation > own.file.generation))
  }

  /// The snapshot to restore. Once an operator has ended the wait, only the nodes that are there count.
  package var best: SnapshotRank {
    isForced ? heard.reduce(own?.file ?? .none) { max($0, $1.offer.file) } : newest.rank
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

  /// Notes the files that an offer speaks of, which may be a member's `choice`.
  package mutating func note(ranksOf offer: SnapshotOffer, _ address: PeerAddress) {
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
    if own?.file == newest.rank, currentObstacle(now) == nil { newest.isConfirmed = true }
  }

  /// An operator wants to go on with the files that are there.
  package mutating func force() { isForced = true }

  /// What this node announces as a seeker.
  package func offer(_ now: UInt64) -> SnapshotOffer? {
    guard let own else { return nil }
    var offer = SnapshotOffer()
    (offer.directory, offer.file, offer.isForced) = (own.directory, own.file, isForced)
    (offer.newest, offer.isConfirmed) = (newest.rank, newest.isConfirmed)
    offer.isWaiting = ownObstacle(now) != nil
    offer.isOutdated = own.known.generation > own.file.generation
    return offer
  }

  /// What it announces as a member, until the restore begins.
  package var choice: SnapshotOffer {
    var choice = SnapshotOffer()
    (choice.file, choice.newest, choice.isConfirmed, choice.isOutdated) = (best, best, true, !isLossless)
    return choice
  }

  /// What must change before a cluster is founded, if anything.
  package func obstacle(_ now: UInt64) -> Waiting? {
    guard !isForced else { return nil }
    return currentObstacle(now) ?? (newest.isConfirmed || own?.file == newest.rank ? nil : .snapshot(newest.address))
  }

  private func currentObstacle(_ now: UInt64) -> Waiting? {
    ownObstacle(now) ?? heard.first { $0.offer.isWaiting }.map { .snapshot($0.address) }
  }

  private func ownObstacle(_ now: UInt64) -> Waiting? {
    guard let own, !isForced else { return nil }
    if own.damaged > best { return .damagedSnapshot }
    guard best <= max(own.known, own.file) else { return nil }
    if own.file.isFinal, own.file >= own.known, now >= started + Self.grace { return nil }
    let missing = own.keepers.filter { keeper in
      keeper.directory != own.directory && !heard.contains { $0.offer.directory == keeper.directory }
    }
    return missing.isEmpty ? nil : .keepers(missing.map(\.name))
  }
}
