import Synchronization
import Topology

/// The heartbeats of a node's cores, and what each has observed of its links and of the other cores.
final class CoreHealth: Sendable {
  /// There is no shared lock: a thread that stalled while holding it would stall those that are to detect that.
  private final class Slot: Sendable {
    let heartbeat = Atomic<UInt64>(0)
    let faults = Mutex(LocalFaults())
  }

  private let slots: [Slot]
  /// Whether a core has new observations for the control plane.
  let hasNews = Atomic<Bool>(false)

  init(cores: Int) { slots = (0..<cores).map { _ in Slot() } }

  /// Records a core's heartbeat, and returns those of all cores.
  func beat(core: Int, now: UInt64) -> [UInt64] {
    slots[core].heartbeat.store(now, ordering: .relaxed)
    return slots.map { $0.heartbeat.load(ordering: .relaxed) }
  }

  /// Takes a core's observations.
  func set(_ faults: LocalFaults, core: Int) {
    slots[core].faults.withLock { $0 = faults }
    hasNews.store(true, ordering: .releasing)
  }

  /// The observations of all cores; nil if they are unchanged. For core 0, which never waits for another core here:
  /// one that is writing its observations announces them again.
  func take() -> LocalFaults? {
    guard hasNews.load(ordering: .relaxed), hasNews.exchange(false, ordering: .acquiringAndReleasing) else {
      return nil
    }
    return LocalFaults(merging: slots.map { $0.faults.withLockIfAvailable { $0 } ?? LocalFaults() })
  }
}
