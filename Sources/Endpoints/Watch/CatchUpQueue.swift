/// Limits the clients of a core that wait for a page, or for its events to be written, while they catch up.
///
/// Otherwise a shard that was busy answers thousands of them at once, faster than memory pressure can react.
struct CatchUpQueue {
  private struct Turn {
    weak var reader: WatchReader?
    let until: UInt64

    var isOver: Bool { reader?.holdsPage != true }
  }

  /// Nanoseconds after which a reader no longer counts, so that an unreachable owner holds up no others.
  private static var timeout: UInt64 { 50_000_000 }

  /// Under critical pressure all cores together make 32 MB of events per second, so that trimming the heap keeps up.
  private static var nanosecondsPerByte: Int { 32 }

  private var pausedUntil: UInt64 = 0
  private var waiting: ArraySlice<WatchReader> = []
  /// The readers that asked last, oldest first.
  private var active: [Turn] = []
  /// Near the memory bound readers take turns one by one, since the pages of all cores can arrive at the same time.
  var isThrottled: Bool = false

  private var capacity: Int { isThrottled ? 1 : 16 }

  /// When `next` has a reader (monotonic nanoseconds).
  var deadline: UInt64 {
    guard !waiting.isEmpty else { return .max }
    return max(pausedUntil, active.count < capacity || active.contains(where: \.isOver) ? 0 : active[0].until)
  }

  /// Queues a reader once, although each of its sources and each completed send may ask for that.
  mutating func append(_ reader: WatchReader) {
    guard !reader.isQueued else { return }
    reader.isQueued = true
    waiting.append(reader)
  }

  /// Delays the next reader after a page of so many bytes.
  mutating func pause(afterBytes bytes: Int, cores: Int, now: UInt64) {
    pausedUntil = max(pausedUntil, now) + UInt64(bytes * cores * Self.nanosecondsPerByte)
  }

  /// The reader whose turn has come. It must ask before the next call.
  mutating func next(now: UInt64) -> WatchReader? {
    active.removeAll { $0.until <= now || $0.isOver }
    guard now >= pausedUntil, active.count < capacity, let reader = waiting.popFirst() else { return nil }
    if waiting.isEmpty { waiting = [] }
    reader.isQueued = false
    active.append(Turn(reader: reader, until: now + Self.timeout))
    return reader
  }
}
