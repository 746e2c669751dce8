import ControlPlane
import Topology

/// The time before a slow data directory is open. The node cannot know yet which cluster it belongs to, so it takes no
/// datagrams. It only asks other seekers to wait for it, and falls silent if the disk seems to hang.
struct DirectoryOpening {
  private let silentAt: UInt64
  private(set) var isSilent = false

  init(_ control: ControlPlane, timeout: UInt64, now: UInt64) {
    silentAt = now + timeout
    var saved = Inventory()
    saved.unread = .directory
    control.offer(saved, now: now)
  }

  mutating func tick(_ output: inout NodeOutput, now: UInt64) {
    guard now >= silentAt, !isSilent else { return }
    isSilent = true
    output.log(
      .error, "the disk of --data-dir does not respond, and other nodes no longer wait for it", type: "WAITING")
  }
}
