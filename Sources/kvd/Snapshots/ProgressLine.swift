import Glibc
import Reactor

/// One line on standard error that shows how far a command has come, if that is a terminal.
struct ProgressLine {
  private let isShown = isatty(2) == 1
  private var next: UInt64 = 0

  /// Nanoseconds between two updates.
  private static var interval: UInt64 { 100_000_000 }

  mutating func show(_ text: @autoclosure () -> String) {
    guard isShown, Clock.monotonic() >= next else { return }
    next = Clock.monotonic() + ProgressLine.interval
    writeError("\r\(text())\u{1B}[K")
  }

  mutating func clear() {
    if next > 0 { writeError("\r\u{1B}[K") }
    next = 0
  }
}
