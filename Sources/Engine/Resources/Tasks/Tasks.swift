/// The tasks of a core that wait for something, and when they continue.
struct Tasks: ~Copyable {
  private(set) var all: [UInt32: any RequestTask] = [:]
  private var nextID: UInt32 = 1
  /// Those that continue in the next turn.
  private var ready: [UInt32] = []
  /// Those that continue at a time (monotonic nanoseconds), and the earliest of these.
  private var sleeping: [(id: UInt32, until: UInt64)] = []
  private var nextWake = UInt64.max
  /// Changes of map settings that the cluster has yet to confirm.
  var proposals: [MapSettingsTask] = []
  var watches = WatchState()
  var pools = WorkerPools()

  subscript(id: UInt32) -> (any RequestTask)? { all[id] }

  /// Gives a task an id, by which results find it until it is removed.
  mutating func add(_ task: any RequestTask) {
    precondition(task.id == 0, "a task is registered once")
    // Streams can outlive the 2^32 ids.
    repeat {
      task.id = nextID
      nextID = nextID == .max ? 1 : nextID + 1
    } while all[task.id] != nil
    all[task.id] = task
  }

  /// Results and wake-ups that are still to come for it are dropped.
  mutating func remove(_ id: UInt32) { all[id] = nil }

  /// Has a task resume in the next turn.
  mutating func wake(_ id: UInt32) { ready.append(id) }

  /// Has a task resume at a time (monotonic nanoseconds).
  mutating func sleep(_ id: UInt32, until time: UInt64) {
    sleeping.append((id, time))
    nextWake = min(nextWake, time)
  }

  /// Has a task resume within an interval (nanoseconds), at the same time as all others that do so.
  mutating func retry(_ id: UInt32, within interval: UInt64, now: UInt64) {
    sleep(id, until: (now / interval + 1) * interval)
  }

  @inline(__always) func hasDue(now: UInt64) -> Bool { !ready.isEmpty || now >= nextWake }

  /// The tasks that resume now.
  mutating func takeDue(now: UInt64) -> [UInt32] {
    var due = ready
    ready = []
    guard now >= nextWake else { return due }
    due += sleeping.filter { $0.until <= now }.map(\.id)
    sleeping.removeAll { $0.until <= now }
    nextWake = sleeping.reduce(.max) { min($0, $1.until) }
    return due
  }

  /// When any of them wants a turn (monotonic nanoseconds). Inlined, since a call would copy the whole table.
  @inline(__always) var deadline: UInt64 {
    guard ready.isEmpty else { return 0 }
    let next = min(nextWake, watches.deadline, pools.deadline)
    return proposals.isEmpty ? next : proposals.reduce(next) { min($0, $1.deadline) }
  }

  func checkInvariants() -> String? {
    if all.contains(where: { $0.key != $0.value.id }) { return "a task has another id" }
    for case let reader as WatchReader in all.values {
      if let client = reader.client, all[client.id] == nil { return "a reader's client is gone" }
    }
    if watches.subscriptions.contains(where: { all[$0.reader.id] == nil }) { return "a subscription isn't registered" }
    return watches.checkInvariants() ?? pools.checkInvariants()
  }
}
