/// Limits the clients of a core that wait for a page while they catch up.
///
/// Otherwise a shard that was busy answers thousands of them at once, faster than memory pressure can react.
struct CatchUpQueue {
  private struct Turn {
    weak var reader: WatchReader?
    let until: UInt64

    var isOver: Bool { reader?.isAsking != true }
  }

  private static var capacity: Int { 16 }
  /// Nanoseconds after which a reader no longer counts, so that an unreachable owner holds up no others.
  private static var timeout: UInt64 { 50_000_000 }

  private var waiting: ArraySlice<WatchReader> = []
  /// The readers that asked last, oldest first.
  private var active: [Turn] = []

  /// When `next` has a reader (monotonic nanoseconds).
  var deadline: UInt64 {
    guard !waiting.isEmpty else { return .max }
    return active.count < Self.capacity || active.contains(where: \.isOver) ? 0 : active[0].until
  }

  mutating func append(_ reader: WatchReader) { waiting.append(reader) }

  /// The reader whose turn has come. It must ask before the next call.
  mutating func next(now: UInt64) -> WatchReader? {
    active.removeAll { $0.until <= now || $0.isOver }
    guard active.count < Self.capacity, let reader = waiting.popFirst() else { return nil }
    if waiting.isEmpty { waiting = [] }
    active.append(Turn(reader: reader, until: now + Self.timeout))
    return reader
  }
}
