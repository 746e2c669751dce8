import Basics
import ControlPlane
import ServerWire
import Topology
import Wire

/// Decides when the cores get a new view: at once if it changes what they may do, otherwise now and then.
struct ViewPublisher {
  private(set) var view: ClusterView
  private var nextPublication: UInt64 = 0
  /// When the view is next compared with the control plane in full, which takes time for each member.
  private var nextComparison: UInt64 = 0

  /// Nanoseconds between two views that are not urgent.
  private static var interval: UInt64 { 100_000_000 }

  init(_ control: ControlPlane) { view = ClusterView(control) }

  /// A member's control plane ticks at least ten times a second, so changes that can wait are not forgotten.
  mutating func update(
    _ control: ControlPlane, departure: Departure?, isStopping: Bool, _ output: inout NodeOutput, now: UInt64
  ) {
    output.leaseEnd = control.leaseEnd(now)
    guard now >= nextComparison || view.isAlone || isStopping || view.mayBeOutdated(by: control) else { return }
    nextComparison = now + Self.interval / 2
    let next = ClusterView(control, after: view, departure: departure, isStopping: isStopping)
    let isUrgent = next.isDecisive(since: view)
    guard isUrgent || now >= nextPublication && next.differs(from: view) else { return }
    nextPublication = now + Self.interval
    view = next
    output.view = next
    if isUrgent { output.isViewUrgent = true }
  }
}
