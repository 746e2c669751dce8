import Basics
import ServerWire
import Topology
import Wire

/// Members that died and were removed from the cluster recently. `/health` keeps naming them, so that a check which
/// runs every few minutes doesn't miss the loss.
struct RemovedMembers {
  private struct Entry {
    let member: Member
    let failedAttempts: Int
    /// Monotonic nanoseconds.
    let removedAt: UInt64
  }

  private var entries: [Entry] = []

  /// Compares consecutive views. A member that left in good health isn't recorded, and one is forgotten when another
  /// takes its name or address.
  mutating func update(from old: ClusterView?, to new: ClusterView, now: UInt64) {
    guard let old, let before = old.topology, let after = new.topology, old.cluster == new.cluster else {
      return entries.removeAll()
    }
    guard before.version != after.version else { return }
    for case let member? in before.members where after.member(member.id) == nil && member.id != new.identity.id {
      let health = old.health.first { $0.id == member.id }
      guard member.state == .down || health?.state == .unhealthy else { continue }
      add(member, failedAttempts: health?.failedAttempts ?? 0, now: now)
    }
    for case let member? in after.members { forget(replacedBy: member) }
  }

  mutating func add(_ member: Member, failedAttempts: Int, now: UInt64) {
    forget(replacedBy: member)
    if entries.count == Limits.removedMembers { entries.removeFirst() }
    entries.append(Entry(member: member, failedAttempts: failedAttempts, removedAt: now))
  }

  mutating func forget(replacedBy member: Member) {
    entries.removeAll { $0.member.label == member.label || $0.member.peer == member.peer }
  }

  /// Adds them to the `nodes` of `/health`.
  func append(to json: inout JSONWriter, now: UInt64) {
    for entry in entries {
      let seconds = (now - min(now, entry.removedAt)) / 1_000_000_000
      guard seconds < Limits.removedMemberSeconds else { continue }
      json.object(entry.member.label) {
        $0.add("status", "Unhealthy")
        $0.add("failed_attempts", entry.failedAttempts)
        $0.add("state", "removed")
        $0.add("id", "\(entry.member.id)")
        $0.add("removed_seconds_ago", seconds)
      }
    }
  }
}
