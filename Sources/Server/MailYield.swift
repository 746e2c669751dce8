import Glibc
import Reactor

/// Lets a thread that has just sent mail yield its processor, in case the receiver is waiting for it.
///
/// The reply then finds the thread awake, and costs no wake-up. But a busy process of someone else would keep the
/// processor for a whole time slice, so a long yield suspends the yielding.
struct MailYield {
  /// Whether the last round sent mail.
  var hasSent = false
  /// Monotonic nanoseconds.
  private var suspendedUntil: UInt64 = 0

  /// Nanoseconds of a yield beyond which it counts as long, and how many times as long the suspension lasts.
  private static var longYield: UInt64 { 1_000_000 }
  private static var suspensionFactor: UInt64 { 200 }

  /// Gives the other threads a moment to reply.
  mutating func yield() {
    let start = Clock.monotonic()
    guard start >= suspendedUntil else { return }
    sched_yield()
    let end = Clock.monotonic()
    if end - start > Self.longYield { suspendedUntil = end + min((end - start) * Self.suspensionFactor, 2_000_000_000) }
  }
}
