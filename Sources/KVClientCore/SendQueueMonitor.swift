/// Tracks a socket's send queue from the start of a large upload until it is empty.
///
/// On a slow link, the kernel needs seconds to deliver what it has already accepted. No send succeeds and no reply
/// arrives in that time, so a shrinking queue is the only evidence that the node is alive.
struct SendQueueMonitor: Sendable {
  /// Milliseconds between samples.
  private static var interval: UInt64 { 100 }

  /// When the next sample is needed; `.max` if none is.
  private(set) var due = UInt64.max
  private var queued = 0

  /// Starts sampling, unless it has started.
  mutating func start(now: UInt64) { due = min(due, now + Self.interval) }

  /// Records how many bytes the peer has not acknowledged. Returns whether that is fewer than last time.
  mutating func record(queued: Int, now: UInt64) -> Bool {
    defer { self.queued = queued }
    due = queued > 0 ? now + Self.interval : .max
    return queued < self.queued
  }
}
