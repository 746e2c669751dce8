import Glibc
import Reactor

/// Lets a core that has just sent mail look for the reply once more before it sleeps.
///
/// A reply that finds the core awake costs no wake-up. The core yields its processor meanwhile, in case the receiver is
/// waiting for it. But a busy process of someone else would then keep the processor for a whole time slice, so a long
/// yield suspends the polling.
struct MailPoll {
  /// Whether the last turn sent mail.
  var hasSent = false
  /// Monotonic nanoseconds.
  private var suspendedUntil: UInt64 = 0

  /// Nanoseconds of a yield beyond which it counts as long, and how many times as long the suspension lasts.
  private static var longYield: UInt64 { 1_000_000 }
  private static var suspensionFactor: UInt64 { 200 }

  /// Whether the coming turn should poll instead of sleeping.
  mutating func begin() -> Bool {
    defer { hasSent = false }
    return hasSent && Clock.monotonic() >= suspendedUntil
  }

  /// Gives the other cores a moment to reply.
  mutating func yield() {
    let start = Clock.monotonic()
    sched_yield()
    let end = Clock.monotonic()
    if end - start > Self.longYield { suspendedUntil = end + min((end - start) * Self.suspensionFactor, 2_000_000_000) }
  }
}
