import Basics

/// Bounds the memory that one client's reads and writes take while other cores or nodes execute them.
///
/// The size of a result is unknown in advance, so it is estimated from the operations before. The connections that
/// have such operations share a core's part of the mail account equally.
struct FrameWindow {
  /// Operations in progress. Those that wait for a change or for a worker do not count.
  fileprivate var pending: Int = 0
  /// At first, the largest value that is copied instead of being pinned.
  fileprivate var bytesPerOperation: Int = 4 << 10

  /// Operations that a connection may always have, and that it starts at a time while its share is small.
  static var minimum: Int { 4 }
  /// Bytes of an operation's mail, waiter and result, without its value.
  private static var overhead: Int { 256 }

  /// The estimate rises at once and falls slowly.
  fileprivate mutating func note(valueBytes: Int) {
    bytesPerOperation = max(valueBytes &+ Self.overhead, bytesPerOperation &- bytesPerOperation / 32)
  }
}

/// What the `FrameWindow`s of a core share.
struct FrameWindows {
  /// Connections with operations in progress.
  private var busy: Int = 0

  @inline(__always) mutating func begin(_ window: inout FrameWindow, valueBytes: Int) {
    if window.pending == 0 { busy &+= 1 }
    window.pending &+= 1
    if valueBytes > 0 { window.note(valueBytes: valueBytes) }
  }

  /// - Parameter resultBytes: of a read; nil for a write, whose size was noted when it began.
  @inline(__always) mutating func end(_ window: inout FrameWindow, resultBytes: Int?) {
    window.pending &-= 1
    if window.pending == 0 { busy &-= 1 }
    if let resultBytes { window.note(valueBytes: min(resultBytes, Limits.largeValue)) }
  }

  /// Forgets a connection that has closed.
  mutating func close(_ window: FrameWindow) { if window.pending > 0 { busy -= 1 } }

  @inline(__always) func isFull(_ window: FrameWindow, limit: Int) -> Bool {
    window.pending >= FrameWindow.minimum && !fits(window.pending, in: window, limit: limit)
  }

  /// Whether a connection's share of `limit` bytes has space for so many operations.
  @inline(__always) func fits(_ count: Int, in window: FrameWindow, limit: Int) -> Bool {
    count &* window.bytesPerOperation &* max(1, busy) < limit
  }
}
