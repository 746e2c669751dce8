import Basics
import ControlPlane
import ServerWire
import Topology
import Wire

/// Decides when the cores get a new view: at once if it changes what they may do, otherwise now and then.
struct ViewPublisher {
  private(set) var view: ClusterView
  var tracker: ProgressTracker
  private var nextPublication: UInt64 = 0
  /// When the view is next compared with the control plane in full, which takes time for each member.
  private var nextComparison: UInt64 = 0

  /// Nanoseconds between two views that are not urgent.
  private static var interval: UInt64 { 100_000_000 }

  init(_ control: ControlPlane, readyCopies: Int) {
    (view, tracker) = (ClusterView(control), ProgressTracker(readyCopies: readyCopies))
  }

  /// A member's control plane ticks at least ten times a second, so changes that can wait are not forgotten.
  mutating func update(
    _ control: ControlPlane, phase: Node.Phase, departure: Departure?, isStopping: Bool, _ output: inout NodeOutput,
    now: UInt64
  ) {
    output.leaseEnd = control.leaseEnd(now)
    tracker.update(control, phase: phase, hasLease: control.holdsLease(now), now: now)
    let progress = tracker.progress
    let hasProgressed = progress != view.progress
    guard hasProgressed || now >= nextComparison || view.isAlone || isStopping || view.mayBeOutdated(by: control) else {
      return
    }
    nextComparison = now + Self.interval / 2
    let next = ClusterView(control, after: view, departure: departure, isStopping: isStopping, progress: progress)
    let isUrgent = next.isDecisive(since: view)
    guard isUrgent || hasProgressed || now >= nextPublication && next.differs(from: view) else { return }
    nextPublication = now + Self.interval
    view = next
    output.view = next
    if isUrgent { output.isViewUrgent = true }
  }
}
