/// A node's Raft role.
package enum RaftRole: UInt8, Sendable {
  case follower, preCandidate, candidate, leader
}
