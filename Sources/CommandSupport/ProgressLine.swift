import Glibc
import Reactor

/// One line on standard error that shows how far a command has come, if that is a terminal.
package struct ProgressLine {
  private let isShown = isatty(2) == 1
  private var next: UInt64 = 0

  package init() {}

  /// Nanoseconds between two updates.
  private static var interval: UInt64 { 100_000_000 }

  /// Replaces the line, unless it was updated very recently.
  package mutating func show(_ text: @autoclosure () -> String) {
    guard isShown, Clock.monotonic() >= next else { return }
    next = Clock.monotonic() + ProgressLine.interval
    writeError("\r\(text())\u{1B}[K")
  }

  /// Erases the line.
  package mutating func clear() {
    if next > 0 { writeError("\r\u{1B}[K") }
    next = 0
  }
}
