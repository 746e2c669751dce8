/// What a part of the core reports to its owner, oldest first. Its memory is reused, and the owner may cause more events
/// while it handles one.
struct EventQueue<Event> {
  private var events: [Event] = []
  private var next = 0

  @inline(__always) var isEmpty: Bool { events.isEmpty }

  @inline(__always) mutating func append(_ event: Event) { events.append(event) }

  @inline(__always) mutating func pop() -> Event? {
    guard next < events.count else { return nil }
    let event = events[next]
    next &+= 1
    if next == events.count {
      events.removeAll(keepingCapacity: true)
      next = 0
    }
    return event
  }
}
