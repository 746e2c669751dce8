/// Makes periodic timers fire together, so that an idle thread wakes up once for all of them.
///
/// Timers move to multiples of their period, and only to earlier times. Periods should be multiples of each other.
package enum TimerGrid {
  /// When a timer that fires now is due again. Its period is up to a sixteenth shorter until it has reached the grid.
  package static func next(after now: UInt64, period: UInt64) -> UInt64 {
    now + period - min(now % max(period, 1), period / 16)
  }

  /// Moves the deadline of a timer that events restart, by less than a fifth of its period.
  package static func align(_ deadline: UInt64, period: UInt64) -> UInt64 { deadline - deadline % max(period / 5, 1) }
}
