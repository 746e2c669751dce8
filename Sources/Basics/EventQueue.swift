/// What a part of the core reports to its owner, oldest first. The owner may cause more events while it handles one.
///
/// It is not an array because every replicated write passes through it, and an array checks its uniqueness each time.
package struct EventQueue<Event>: ~Copyable {
  private var events = UnsafeMutablePointer<Event>.allocate(capacity: 16)
  private var capacity = 16
  /// The events are at `next..<end`. Both are 0 when there are none.
  private var next = 0
  private var end = 0

  package init() {}

  deinit {
    (events + next).deinitialize(count: end - next)
    events.deallocate()
  }

  /// Whether no event is queued.
  @inline(__always) package var isEmpty: Bool { end == 0 }

  /// Adds an event at the end.
  @inline(__always) package mutating func append(_ event: Event) {
    if end == capacity { grow() }
    (events + end).initialize(to: event)
    end &+= 1
  }

  /// Visits the queued events, oldest first.
  @inline(__always) package func visit(_ body: (Event) -> Void) {
    for index in next..<end { body(events[index]) }
  }

  /// Removes and returns the oldest event.
  @inline(__always) package mutating func pop() -> Event? {
    guard end != 0 else { return nil }
    let event = (events + next).move()
    next &+= 1
    if next == end { (next, end) = (0, 0) }
    return event
  }

  @inline(never) private mutating func grow() {
    let count = end - next
    capacity = max(capacity, 2 * count)
    let larger = UnsafeMutablePointer<Event>.allocate(capacity: capacity)
    larger.moveInitialize(from: events + next, count: count)
    events.deallocate()
    (events, next, end) = (larger, 0, count)
  }
}
