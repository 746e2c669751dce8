/// How long the reader of a prefix may wait for a source while other keys change.
///
/// A filtered poll advances in the owner's feed only when it returns. If it waited through more changes than the feed
/// remembers, the reader would have to scan the logs, and its clients might be reset.
struct PollPace {
  /// Milliseconds. Nil while the map is idle: the reader then polls without its filter, so that any change wakes it.
  private(set) var timeout: UInt64?

  private static var timeouts: ClosedRange<UInt64> { 50...800 }
  /// Changes of other keys during one poll above which the feed counts as busy.
  private static var busyChanges: UInt64 { 256 }

  var isBusy: Bool { timeout == Self.timeouts.lowerBound }

  /// Records how many changes of the feed a poll has passed, and how many of them it returned.
  mutating func record(changes: UInt64, received: Int) {
    guard let current: UInt64 = timeout else {
      if changes > 0, received > 0 { timeout = Self.timeouts.lowerBound }
      return
    }
    if changes > UInt64(received) + Self.busyChanges {
      timeout = Self.timeouts.lowerBound
    } else if received == 0 {
      timeout = current < Self.timeouts.upperBound ? 4 * current : nil
    }
  }
}
