import Basics

/// The tasks of a core that wait for something, and when they continue.
package struct Tasks: ~Copyable {
  private let anchor: Anchor = Anchor()
  private(set) var all: [UInt32: any RequestTask] = [:]
  private var nextID: UInt32 = 1
  /// Those that continue in the next turn.
  private var ready: [UInt32] = []
  /// Those that continue at a time (monotonic nanoseconds), and the earliest of these.
  private var sleeping: [(id: UInt32, until: UInt64)] = []
  private var nextWake = UInt64.max
  /// Those that continue in every turn, since any turn may bring a new view, and their deadlines.
  package private(set) var waitingForView: [(id: UInt32, until: UInt64)] = []
  /// False only while neither a task nor the `EndpointService` needs a turn, so that requests for keys pay one test.
  var areInUse = false

  subscript(id: UInt32) -> (any RequestTask)? { all[id] }

  /// Whether a task has this id.
  package func contains(_ id: UInt32) -> Bool { all[id] != nil }

  /// Gives a task an id, by which results find it until it is removed.
  package mutating func add(_ task: any RequestTask) {
    precondition(task.id == 0, "a task is registered once")
    // Streams can outlive the 2^32 ids.
    repeat {
      task.id = nextID
      nextID = nextID == .max ? 1 : nextID + 1
    } while all[task.id] != nil
    all[task.id] = task
    areInUse = true
  }

  /// Results and wake-ups that are still to come for it are dropped.
  package mutating func remove(_ id: UInt32) { all[id] = nil }

  /// Has a task resume in the next turn.
  package mutating func wake(_ id: UInt32) {
    ready.append(id)
    areInUse = true
  }

  /// Has a task resume at a time (monotonic nanoseconds).
  package mutating func sleep(_ id: UInt32, until time: UInt64) {
    sleeping.append((id, time))
    nextWake = min(nextWake, time)
    areInUse = true
  }

  /// Has a task resume within an interval (nanoseconds), at the same time as all others that do so.
  package mutating func retry(_ id: UInt32, within interval: UInt64, now: UInt64) {
    sleep(id, until: (now / interval + 1) * interval)
  }

  /// Has a task resume in the next turn, whenever that is, but at the latest at a time (monotonic nanoseconds).
  package mutating func waitForView(_ id: UInt32, until time: UInt64) { waitingForView.append((id, time)) }

  mutating func takeWaitingForView() -> [UInt32] {
    waitingForView.isEmpty ? [] : exchange(&waitingForView, with: []).map(\.id)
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

  /// Has tasks that were due resume first in the next turn.
  mutating func postpone(_ ids: ArraySlice<UInt32>) { ready.insert(contentsOf: ids, at: 0) }

  /// When any of them wants a turn (monotonic nanoseconds). Inlined, since a call would copy the whole table.
  @inline(__always) var deadline: UInt64 {
    guard ready.isEmpty else { return 0 }
    return waitingForView.isEmpty ? nextWake : waitingForView.reduce(nextWake) { min($0, $1.until) }
  }

  func checkInvariants() -> String? {
    all.contains { $0.key != $0.value.id } ? "a task has another id" : nil
  }

  /// About what a task takes without its buffers.
  static var bytesPerTask: Int { 2 << 10 }
}
