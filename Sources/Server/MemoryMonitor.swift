import Engine
import Logging
import Reactor
import Synchronization

/// Derives the `MemoryPressure` of all cores from the ledger, and trims the heap when it is high.
///
/// It has no thread. Busy cores call it, since an idle node does not grow.
final class MemoryMonitor: Sendable {
  struct Sample {
    var pressure: MemoryPressure
    /// Changes whenever the cores have to act on `pressure`.
    var number: Int = 0
    /// When the next sample is due (monotonic nanoseconds).
    var expiry: UInt64 = 0
  }

  private struct State {
    var sample: Sample
    /// The fewest resident bytes since the cores last acted.
    var lowestResident: Int = 0
    /// Nil while a core is trimming.
    var lastTrim: (end: UInt64, duration: UInt64)? = (0, 0)
    var nextWarning: UInt64 = 0
  }

  private let memory: Int
  /// Whether the ledger is compared with the resident memory.
  private let asksKernel: Bool
  private let state: Mutex<State>

  init(memory: Int, asksKernel: Bool) {
    (self.memory, self.asksKernel) = (memory, asksKernel)
    state = Mutex(State(sample: Sample(pressure: MemoryPressure(resident: 0, memory: memory))))
  }

  /// The current sample, which is taken first if it is due.
  ///
  /// No system call runs under the lock. The other cores would keep growing unchecked if its holder were preempted.
  func sample(_ ledger: any SharedLedger, now: UInt64) -> Sample {
    let current: Sample = state.withLock { $0.sample }
    guard now >= current.expiry else { return current }
    var resident: Int = asksKernel ? residentBytesOfProcess() : 0
    ledger.update {
      if resident > 0 { $0.noteResident(resident) } else { $0.estimateResident() }
      resident = $0.usedBytes
    }
    let (sample, trims, warns) = state.withLock { update(&$0, resident: resident, now: now) }
    if warns {
      Logger(label: "kvd").warning(
        "the headroom above --memory is used up: stalled clients may be disconnected, and long requests refused",
        metadata: ["type": "MEMORY", "memory": "\(memory)", "resident": "\(resident)"])
    }
    guard trims else { return sample }
    let start: UInt64 = Clock.monotonic()
    Heap.trim()
    let end: UInt64 = Clock.monotonic()
    state.withLock { ($0.lastTrim, $0.sample.expiry) = ((end, end - start), 0) }
    return sample
  }

  /// Returns the sample, and whether the caller has to trim the heap and to log a warning.
  private func update(_ state: inout State, resident: Int, now: UInt64) -> (Sample, trims: Bool, warns: Bool) {
    let pressure: MemoryPressure = MemoryPressure(resident: resident, memory: memory)
    state.sample.expiry = now + pressure.sampleInterval
    state.lowestResident = min(state.lowestResident, resident)
    let isUrgent: Bool = pressure.level == .critical && resident > state.lowestResident + 1 << 20
    // Trimming takes a 50th of one core's time at most, and a fifth while memory grows at the critical level.
    let trims: Bool =
      pressure.level > .normal
      && state.lastTrim.map { now >= $0.end + (isUrgent ? 4 * $0.duration : max(100_000_000, 50 * $0.duration)) }
        == true
    if trims { state.lastTrim = nil }
    if trims || isUrgent || pressure.level != state.sample.pressure.level {
      (state.sample.pressure, state.lowestResident) = (pressure, resident)
      state.sample.number += 1
    }
    let warns: Bool = pressure.level == .critical && now >= state.nextWarning
    if warns { state.nextWarning = now + 60_000_000_000 }
    return (state.sample, trims, warns)
  }
}
