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
/// keepers that it knows of, unless some file is newer than that knowledge: then the node with that file knows better.
/// Until the restore begins, the members go on announcing their choice, since a node that joins has heard no seeker.
package struct SnapshotChoice: Sendable {
  private struct Heard {
    let id: NodeID
    let address: PeerAddress
    let offer: SnapshotOffer
    let time: UInt64
  }

  private var own: SavedState?
  private var started: UInt64 = 0
  private var heard: [Heard] = []
  /// The newest snapshot that a cluster was heard to wait for.
  private var awaited = SnapshotOffer()
  private var isForced = false

  /// Nanoseconds for which an offer counts, and for which a node with a final snapshot waits for the other keepers.
  private static var memory: UInt64 { 3_000 * ClusterSettings.millisecond }
  private static var grace: UInt64 { 2_000 * ClusterSettings.millisecond }

  init() {}

  init(_ own: SavedState, now: UInt64) {
    self.own = own
    started = now
  }

  /// The newest snapshot that any node is known to have.
  package var best: SnapshotRank { heard.reduce(max(own?.file ?? .none, awaited.file)) { max($0, $1.offer.file) } }

  /// What a member announces until the restore begins.
  var choice: SnapshotOffer {
    var choice = SnapshotOffer()
    (choice.file, choice.isOutdated) = (best, !isLossless)
    return choice
  }

  /// Whether that snapshot has all writes: it is final, and nobody knows of a cluster that came after it.
  package var isLossless: Bool {
    let offers = heard.map(\.offer) + [awaited] + (offer(.max).map { [$0] } ?? [])
    return best.isFinal && !offers.contains { $0.isOutdated && $0.file == best }
  }

  /// Whether this node's snapshot is the one to restore.
  package var prefersOwn: Bool { own.map { $0.file > .none && $0.file == best } == true && ownObstacle(.max) == nil }

  mutating func note(_ offer: SnapshotOffer?, from id: NodeID, _ address: PeerAddress, _ now: UInt64) {
    guard let offer else { return }
    heard.removeAll { $0.id == id }
    if heard.count < ClusterLimits.seekers { heard.append(Heard(id: id, address: address, offer: offer, time: now)) }
    if offer.isForced { isForced = true }
  }

  /// Notes the `choice` of a member.
  mutating func note(choice: SnapshotOffer?) { if let choice, choice.file > awaited.file { awaited = choice } }

  mutating func forget(_ now: UInt64) { heard.removeAll { $0.time + Self.memory < now } }

  /// An operator wants to go on with the files that are there.
  mutating func force() { (isForced, awaited) = (true, SnapshotOffer()) }

  /// What this node announces.
  func offer(_ now: UInt64) -> SnapshotOffer? {
    guard let own else { return nil }
    var offer = SnapshotOffer()
    (offer.directory, offer.file, offer.isForced) = (own.directory, own.file, isForced)
    offer.isWaiting = ownObstacle(now) != nil
    offer.isOutdated = own.known.generation > own.file.generation
    return offer
  }

  /// What must change before a cluster is founded, if anything.
  func obstacle(_ now: UInt64) -> Waiting? {
    guard !isForced else { return nil }
    return ownObstacle(now) ?? heard.first { $0.offer.isWaiting }.map { .snapshot($0.address) }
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
