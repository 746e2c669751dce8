import Basics

/// When a core that shuts down closes the connections that are left: after `limits.shutdownTimeout`, which restarts a
/// few times while a client is in the middle of a large transfer.
struct ShutdownDeadline {
  /// Monotonic nanoseconds; `.max` before the shutdown and after the deadline.
  private(set) var time = UInt64.max
  /// `limits.shutdownTimeout`, in milliseconds.
  private var timeout: UInt64 = 0
  /// The bytes that each client connection had transferred when the timeout last started.
  private var transferred: [ConnectionID: UInt64] = [:]
  /// By default that makes 80 s: enough for the largest value at 10 Mbit/s, and less than systemd waits.
  private var restartsLeft = 7

  /// Bytes per millisecond that count as a transfer. A client that sends a byte now and then can't delay the exit.
  private static var minimumRate: UInt64 { 16 }

  /// No shutdown has begun.
  init() {}

  init(timeout: Int, transferred: [ConnectionID: UInt64], now: UInt64) {
    self.timeout = UInt64(timeout)
    self.transferred = transferred
    time = now + self.timeout * 1_000_000
  }

  /// Restarts the timeout if a transfer has progressed since it last started. Returns false if the time is up.
  mutating func extend(transferred current: [ConnectionID: UInt64], now: UInt64) -> Bool {
    let hasProgress = current.contains { $0.value >= transferred[$0.key, default: 0] + timeout * Self.minimumRate }
    guard hasProgress, restartsLeft > 0 else { return false }
    restartsLeft -= 1
    transferred = current
    time = now + timeout * 1_000_000
    return true
  }
}
