import ServerWire
import Wire

/// The voters' data directories. A majority of them makes a manifest durable, and may resume the cluster.
package struct Roster: Equatable, Sendable {
  /// One directory.
  package struct Seat: Equatable, Sendable {
    /// See `Member.journal` and `MemberStorage.directory`.
    package let journal: NodeID
    package let directory: UInt64
    /// The name of its node, for messages.
    package let name: String
  }

  /// Empty until the cluster has data. In the order of the journal ids.
  var seats: [Seat] = []
  /// The previous seats, until the change is durable on a majority of both.
  var former: [Seat] = []

  static var maximumSeats: Int { 5 }

  package init() {}

  /// Whether no roster is known.
  package var isEmpty: Bool { seats.isEmpty }
  /// The current and the former seats, each once.
  package var allSeats: [Seat] { seats + former.filter { old in !seats.contains { $0.journal == old.journal } } }

  /// Whether a directory has a current or a former seat.
  package func contains(_ journal: NodeID) -> Bool { allSeats.contains { $0.journal == journal } }

  /// Whether these seats are a majority, during a change also of the former seats ★ (Disks.tla).
  package func isQuorum(_ counts: (Seat) -> Bool) -> Bool {
    2 * seats.count(where: counts) > seats.count && (former.isEmpty || 2 * former.count(where: counts) > former.count)
  }
}

extension Roster.Seat {
  /// A roster with such names fits into one entry of the log.
  private static var maximumNameBytes: Int { 64 }

  init(_ member: Member) {
    var name: String = member.label
    while name.utf8.count > Self.maximumNameBytes { name.removeLast() }
    self.init(journal: member.journal, directory: member.storage.directory, name: name)
  }
}

extension Topology {
  /// The seats that the voters call for; nil in the middle of a change of voters.
  ///
  /// A departed voter keeps the third seat until it is replaced or the floor falls.
  var wantedSeats: [Roster.Seat]? {
    guard voters.count != 4, voters.count <= Roster.maximumSeats else { return nil }
    var seats: [Roster.Seat] = []
    func add(_ seat: Roster.Seat) { if !seats.contains(where: { $0.journal == seat.journal }) { seats.append(seat) } }
    for voter in voters.compactMap(member) {
      // A restarted voter reports its directory a moment after its journal.
      let known: Roster.Seat? = disks.roster.seats.first { $0.journal == voter.journal }
      add(voter.storage.directory == 0 ? known ?? Roster.Seat(voter) : Roster.Seat(voter))
    }
    for seat in disks.roster.seats where writeFloor > 1 && seats.count < 3 { add(seat) }
    return seats.sorted { $0.journal < $1.journal }
  }

  /// Whether the roster is durable and matches the voters.
  var isRosterSettled: Bool { disks.rosterIndex <= disks.durableIndex && wantedSeats == disks.roster.seats }
}
