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

  private var waiting: ArraySlice<WatchReader> = []
  /// The readers that asked last, oldest first.
  private var active: [Turn] = []
  /// Near the memory bound readers take turns one by one, since the pages of all cores can arrive at the same time.
  var isThrottled: Bool = false

  private var capacity: Int { isThrottled ? 1 : 16 }

  /// When `next` has a reader (monotonic nanoseconds).
  var deadline: UInt64 {
    guard !waiting.isEmpty else { return .max }
    return active.count < capacity || active.contains(where: \.isOver) ? 0 : active[0].until
  }

  mutating func append(_ reader: WatchReader) { waiting.append(reader) }

  /// The reader whose turn has come. It must ask before the next call.
  mutating func next(now: UInt64) -> WatchReader? {
    active.removeAll { $0.until <= now || $0.isOver }
    guard active.count < capacity, let reader = waiting.popFirst() else { return nil }
    if waiting.isEmpty { waiting = [] }
    active.append(Turn(reader: reader, until: now + Self.timeout))
    return reader
  }
}
