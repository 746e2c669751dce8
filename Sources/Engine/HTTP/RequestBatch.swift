import ServerWire

/// The requests that are parsed and not yet answered: they are gathered so that what each needs from memory is fetched
/// while others are parsed.
struct RequestBatch: ~Copyable {
  /// How many are taken together.
  static var capacity: Int { 32 }

  var count = 0
  let operations: UnsafeMutablePointer<Operation>
  /// Who asked.
  let entries: UnsafeMutablePointer<BatchEntry>
  /// What each operation needs, fetched ahead.
  let fetches: UnsafeMutablePointer<Fetch>
  /// The head of the request that is being taken. Passed on as a pointer: it has 96 bytes, and copying what was just
  /// written byte by byte waits for the store buffer.
  let head: UnsafeMutablePointer<RequestHead>
  /// Heads that clients repeat.
  let templates = HeadTemplates()
  let appends = HeadTemplates()
  init() {
    operations = .allocate(capacity: RequestBatch.capacity)
    entries = .allocate(capacity: RequestBatch.capacity)
    fetches = Fetch.allocate(batch: RequestBatch.capacity)
    head = .allocate(capacity: 1)
    head.initialize(to: RequestHead())
  }

  deinit {
    operations.deallocate()
    entries.deallocate()
    Fetch.deallocate(fetches)
    head.deallocate()
  }
}
