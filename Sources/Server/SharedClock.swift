import Reactor
import Synchronization

/// The cluster time and the node's lease, which core 0 publishes and every core reads once per turn.
struct SharedClock: ~Copyable, Sendable {
  /// The clocks and the lease at one moment.
  struct Reading {
    /// Monotonic nanoseconds.
    let now: UInt64
    let leaseEnd: UInt64
    /// Milliseconds since 1970.
    let clusterTime: UInt64
    let machineTime: UInt64

    var hasLease: Bool { now < leaseEnd }
  }

  private let offset = Atomic<Int64>(Clock.realtimeOffset())
  private let leaseEnd = Atomic<UInt64>(0)
  private let wallOffsetLimit = Atomic<Int64>(.max)

  /// See `ClusterClock.offset`. Call it before publishing a view or a lease that depends on it.
  func publish(offset: Int64) { self.offset.store(offset, ordering: .releasing) }

  /// Publishes a lease that is valid unless the machine's clock jumps beyond `ClusterClock.wallOffsetLimit`.
  func publish(leaseEnd: UInt64, wallOffsetLimit: Int64) {
    self.leaseEnd.store(leaseEnd, ordering: .releasing)
    self.wallOffsetLimit.store(wallOffsetLimit, ordering: .releasing)
  }

  /// After a pause of the machine, a core may run before the control plane has dropped the lease.
  @inline(__always)
  func read() -> Reading {
    // In this order, preemption between the readings does not look like a jump.
    let (wall, now) = (Clock.realtime(), Clock.monotonic())
    let hasJumped = Int64(bitPattern: wall &- now) > wallOffsetLimit.load(ordering: .acquiring)
    let lease = hasJumped ? 0 : leaseEnd.load(ordering: .acquiring)
    let time = now &+ UInt64(bitPattern: offset.load(ordering: .acquiring))
    return Reading(now: now, leaseEnd: lease, clusterTime: time / 1_000_000, machineTime: wall / 1_000_000)
  }
}
