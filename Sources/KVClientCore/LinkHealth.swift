internal import Wire

/// Whether the node of a connection can reach the majority of its cluster.
///
/// A node that is cut off still answers PING, and holds writes and long polls for seconds or for ever. So a connection
/// with operations is probed with a listing of one key, whose result says whether the node is cut off.
struct LinkHealth: Sendable {
  /// Milliseconds between probes, and between those of a node that is cut off.
  private static var interval: UInt64 { 750 }
  private static var cutOffInterval: UInt64 { 400 }
  /// Milliseconds for which a node may hold a probe.
  private static var timeout: UInt32 { 1000 }

  /// When the next probe is due; `.max` if none is.
  private(set) var due: UInt64 = .max
  /// When the probe in flight was sent.
  private(set) var sentAt: UInt64?
  /// When the node was found to be cut off; nil while it is not.
  private(set) var cutOffAt: UInt64?
  /// When a probe last found it in the majority.
  private(set) var confirmedAt: UInt64?

  var isCutOff: Bool { cutOffAt != nil }

  /// The probe for a node that owns this partition.
  static func probe(map: [UInt8], partition: Int) -> ClientOperation? {
    var terms: ClientTerms = ClientTerms()
    terms.listing = FrameListing(partition: UInt16(partition), end: UInt16(partition + 1), keys: 1, slots: 1)
    terms.concern = FrameConcern(timeout: timeout)
    return try? ClientOperation(.list, map: map, key: "/", terms: terms)
  }

  /// Schedules a probe, because the connection has operations.
  mutating func noteBusy(now: UInt64) { schedule(at: now + Self.interval) }

  /// Schedules a probe, unless one is in flight.
  mutating func schedule(at time: UInt64) { if sentAt == nil { due = min(due, time) } }

  /// Cancels the next probe, because the reply to the last operation has shown that the node is not cut off.
  mutating func noteProof() { if !isCutOff { due = .max } }

  mutating func noteSent(now: UInt64) { (due, sentAt) = (.max, now) }

  /// Records the result of a probe; nil if it was inconclusive.
  mutating func noteResult(isCutOff: Bool?, now: UInt64) {
    cutOffAt = isCutOff == true ? cutOffAt ?? now : nil
    if isCutOff == false { confirmedAt = now }
    (sentAt, due) = (nil, isCutOff == true ? now + Self.cutOffInterval : .max)
  }

  /// Whether the node of another connection was in the majority while this one was cut off. After an election, all
  /// nodes seem cut off for a moment. Call it when the probe in flight has found this node cut off again.
  func isOutlasted(by other: LinkHealth) -> Bool {
    guard let cutOffAt, let sentAt, let confirmedAt = other.confirmedAt, !other.isCutOff else { return false }
    return cutOffAt <= confirmedAt && confirmedAt < sentAt
  }
}
