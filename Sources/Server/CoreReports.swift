import Basics
import ControlPlane
import Node
import ServerWire
import Synchronization
import Topology
import Wire

/// Reports on their way from all cores to core 0.
final class CoreReports: Sendable {
  private let inbox: Mutex<ReportInbox>
  /// Whether any of them should not wait for the node's next tick.
  let isUrgent = Atomic<Bool>(false)

  init(cores: Int) { inbox = Mutex(ReportInbox(cores: cores)) }

  func add(_ report: CoreReport, core: Int) {
    inbox.withLock { $0.add(report, core: core) }
    if report.isUrgent { isUrgent.store(true, ordering: .releasing) }
  }

  func take() -> [CoreReport] {
    _ = isUrgent.exchange(false, ordering: .acquiringAndReleasing)
    return inbox.withLock { $0.take() }
  }
}
