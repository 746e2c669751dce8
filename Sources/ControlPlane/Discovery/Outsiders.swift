import Topology
import Wire

/// Nodes of this cluster's name that can't be verified: they have another key, or only one side has any.
///
/// They may be anybody, so nothing is done at their word but to wait for a while, and to tell the operator. Each word
/// binds for a short time only, and none costs more than a look at a few bytes.
package struct Outsiders: Sendable {
  /// Somebody that was heard.
  private struct Sighting: Sendable {
    var address: PeerAddress
    var heard: UInt64
    /// When `address` itself was heard last: it is told until it falls silent, however many others there are.
    var isThere: UInt64
  }

  private var member: Sighting?
  private var seeker: Sighting?
  /// A seeker that founds before a node which is alone; see `precede`.
  private var first: UInt64?
  /// When one of them may be answered next.
  private var nextAnswer: UInt64 = 0

  /// Takes what a datagram of this cluster's name claims.
  ///
  /// - Parameter own: this node's id.
  mutating func note(_ glimpse: HelloGlimpse, _ address: PeerAddress, own: NodeID, _ now: UInt64) {
    if glimpse.isMember {
      Outsiders.note(address, in: &member, now)
    } else {
      Outsiders.note(address, in: &seeker, now)
      if glimpse.seenCount > 0 || glimpse.source < own { first = now }
    }
  }

  private static func note(_ address: PeerAddress, in sighting: inout Sighting?, _ now: UInt64) {
    if sighting == nil || sighting!.isThere + ClusterLimits.outsiderSilence < now { sighting?.address = address }
    var noted = sighting ?? Sighting(address: address, heard: now, isThere: now)
    noted.heard = now
    if noted.address == address { noted.isThere = now }
    sighting = noted
  }

  /// Where a member was heard lately; nil if none was.
  func member(_ now: UInt64) -> PeerAddress? {
    member.flatMap { now <= $0.heard + ClusterLimits.outsiderSilence ? $0.address : nil }
  }

  /// Whether a seeker was heard lately that goes first: of two nodes with different keys which start at the same time
  /// only one should found a cluster, and the other hear that.
  func precede(_ now: UInt64) -> Bool { first.map { now <= $0 + ClusterLimits.outsiderSilence } ?? false }

  /// Whether to answer one now: so seldom that nobody can make this node send much to somebody else.
  mutating func mayAnswer(_ now: UInt64) -> Bool {
    guard now >= nextAnswer else { return false }
    nextAnswer = now + ClusterLimits.outsiderAnswer
    return true
  }

  /// Where any of them was heard within `ClusterLimits.rivalMemory`, for the operator.
  package private(set) var address: PeerAddress?

  /// Brings `address` up to date.
  mutating func refresh(_ now: UInt64) {
    let known = [member, seeker].compactMap { $0 }.filter { now <= $0.heard + ClusterLimits.rivalMemory }
    address = known.first?.address
  }
}
