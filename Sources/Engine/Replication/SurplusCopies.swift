import Topology
import Wire

/// Copies of partitions that the topology no longer assigns to this node, from their discovery until they are dropped.
///
/// The node's own topology is not enough to drop a copy. It may be out of date, and an owner remembers what a follower
/// acknowledged: it would add a node to the synced set that has since dropped its log. So the node asks the owner, and
/// drops the copy only if ★
///
/// - the owner has the same version of the entry, and does not have the node as a follower (`releases`);
/// - no later epoch was promised, so there is no other owner that the node has answered;
/// - no stream was opened since the request. A stream that is opened after the drop finds an empty log.
struct SurplusCopies {
  /// The round number of a CONFIRM section that asks for release, and of the CONFIRMED section that grants it. Versions
  /// up to 0.2.0 echo the request's number, which grants nothing. Rounds of reads count from 1 and never get this far.
  struct Ticket: Equatable {
    let round: UInt64

    private static var requestBit: UInt64 { 1 << 63 }
    private static var grantBit: UInt64 { 1 << 62 }

    fileprivate init(serial: UInt32, version: UInt32) {
      round = Ticket.requestBit | UInt64(serial & 0x3FFF_FFFF) << 32 | UInt64(version)
    }

    /// Returns nil for the round of a read.
    init?(round: UInt64) {
      guard round & Ticket.requestBit != 0 else { return nil }
      self.round = round
    }

    /// The version of the partition's entry that the request is based on.
    var version: UInt32 { UInt32(truncatingIfNeeded: round) }
    /// The round number of the reply that grants the request.
    var grant: UInt64 { round | Ticket.grantBit }
  }

  /// By partition of this core.
  private var tickets: [Int: Ticket] = [:]
  private var serial: UInt32 = 0
  /// Copies that their owners have released.
  private var released = PartitionSet()
  /// No release is requested before this time (monotonic nanoseconds); `.max` while the node is down.
  private var keepsUntil: UInt64 = 0

  /// Nanoseconds between two reviews.
  static var interval: UInt64 { 500_000_000 }
  /// Bytes of records and number of partitions after which a tick stops dropping. The cost is proportional to the
  /// number of segments, so this keeps a tick near a millisecond.
  static var bytesPerTick: Int { 32 << 20 }
  static var partitionsPerTick: Int { 64 }
  /// Nanoseconds for which a node that was down keeps all its copies, so that the leader can assign them to it again.
  static var returnDelay: UInt64 { 5_000_000_000 }

  /// Takes the node's state in a new topology.
  mutating func note(isDown: Bool, now: UInt64) {
    if isDown {
      keepsUntil = .max
    } else if keepsUntil == .max {
      keepsUntil = now + SurplusCopies.returnDelay
    }
  }

  /// Whether copies may be reviewed. After a long absence no entry names the node, but it will get most of its
  /// partitions back, and writes may have to wait until it holds them.
  func mayReview(now: UInt64) -> Bool { now >= keepsUntil }

  /// Reviews a copy that holds data. Returns the request to send to its owner, if any.
  ///
  /// The first review only notes the copy, so that one which is assigned back at once need not be fetched again.
  mutating func review(_ part: Int, _ copy: UnsafePointer<PartitionReplication>) -> Ticket? {
    guard copy.pointee.isSurplus else {
      cancel(part)
      return nil
    }
    let version = copy.pointee.entry.version
    if let ticket = tickets[part], ticket.version == version { return released.contains(part) ? nil : ticket }
    serial &+= 1
    tickets[part] = Ticket(serial: serial, version: version)
    released.remove(part)
    return nil
  }

  /// Invalidates the request for a partition, and its grant.
  mutating func cancel(_ part: Int) {
    guard !tickets.isEmpty else { return }
    tickets[part] = nil
    released.remove(part)
  }

  /// Takes an owner's reply.
  mutating func receive(reply: Ticket, _ part: Int) {
    if tickets[part]?.grant == reply.round { released.insert(part) }
  }

  /// Returns the next copy that may be dropped now; the caller must drop it.
  mutating func takeReleased(_ parts: UnsafePointer<PartitionReplication>) -> Int? {
    while let part = released.popFirst() {
      guard tickets.removeValue(forKey: part)?.version == parts[part].entry.version, parts[part].isSurplus else {
        continue
      }
      return part
    }
    return nil
  }
}

extension PartitionReplication {
  /// Whether the entry has an owner, does not name this node, and is of the latest epoch that this node has promised.
  var isSurplus: Bool {
    guard let slot else { return false }
    return entry.isActive && !entry.names(slot) && !leads && replica.promised == entry.epoch
  }

  /// Whether this node owns the partition at this epoch and version, and relies on nothing that a member has.
  func releases(_ member: MemberSlot, _ epoch: Epoch, version: UInt32) -> Bool {
    guard let owner, owner.isActive, owner.epoch == epoch, entry.epoch == epoch, entry.version == version else {
      return false
    }
    return !entry.names(member) && owner.index(of: member) == nil && owner.pending?.added != member
  }
}
