/// How close the process is to its bound of 1.15 × `--memory` + 64 MiB, according to the `MemoryLedger`.
///
/// The ledger admits no large buffers near the bound. It is still approached by the minimum that each of many clients
/// needs, and by accounts that take back what they had lent.
package struct MemoryPressure: Sendable {
  /// What the cores do about it.
  package enum Level: Comparable, Sendable {
    case normal
    /// Unused memory goes back to the kernel, instead of being kept for reuse.
    case high
    /// In addition, stalled clients are disconnected, and further long polls and watches are refused.
    case critical
  }

  /// The current level.
  package let level: Level
  /// Bytes above the critical level; negative below it.
  let excess: Int
  /// Whether memory has kept growing at the critical level, so that any stream and any stalled client with large
  /// buffers may be disconnected.
  package let isEmergency: Bool
  /// Whether it has grown further, so that any client with large buffers may be disconnected.
  let isLastResort: Bool

  /// Milliseconds without progress after which a client counts as stalled at the critical level.
  package static var stallTimeout: UInt64 { 250 }

  /// Both arguments are in bytes. The margin below the bound covers the growth between two samples.
  package init(resident: Int, memory: Int) {
    excess = resident - Self.criticalBytes(memory: memory)
    isEmergency = excess > 6 << 20 + memory / 512
    isLastResort = excess > 10 << 20 + memory / 512
    level = excess > 0 ? .critical : -excess < Self.highMargin(memory: memory) ? .high : .normal
  }

  /// Where the critical level begins, and how far below that the high one does.
  static func criticalBytes(memory: Int) -> Int { memory + memory / 7 + 44 << 20 }
  static func highMargin(memory: Int) -> Int { 12 << 20 + memory / 64 }

  /// Nanoseconds until the next sample: the time to reach the critical level at 4 GB/s.
  package var sampleInterval: UInt64 { UInt64(min(max(-excess / 4, 2_000_000), 100_000_000)) }
}
