import Basics

/// Looks for an order of one key's operations that explains all responses.
///
/// The algorithm is that of Wing and Gong ("Testing and Verifying Concurrent Objects", 1993) with the improvements of
/// Lowe ("Testing for Linearizability", 2017): calls and returns in one linked list; an operation is tried when its
/// call stands before the first return that is left, and lifted out of the list with its return; what was tried once
/// from the same set of lifted operations and the same state isn't tried again.
///
/// A *pending* write, whose outcome is unknown, may take effect at any time after its call, or never. Trying every
/// subset of them takes exponential time. But if any order exists, then one exists that uses the fewest pending writes
/// and takes interchangeable ones in the order of their calls. Only such orders are tried.
struct LinearizabilitySearch {
  enum Result {
    case found
    case impossible(String)
    case exhausted
  }

  private typealias State = RegisterModel.State

  /// A set of operations as the XOR of their random numbers (Zobrist 1970). A collision of 128 bits could only cause
  /// a false alarm.
  private struct Fingerprint: Equatable {
    var high: UInt64 = 0
    var low: UInt64 = 0

    static func ^ (a: Self, b: Self) -> Self { Self(high: a.high ^ b.high, low: a.low ^ b.low) }
  }

  private struct Visited: Hashable {
    let lifted: Fingerprint
    let state: State

    func hash(into hasher: inout Hasher) {
      hasher.combine(lifted.low ^ UInt64(truncatingIfNeeded: Int64(state.value) << 32 ^ Int64(state.tag)))
    }
  }

  /// An element of the list of calls and returns.
  private struct Entry {
    let operation: Int
    let isCall: Bool
    var previous: Int
    var next: Int
  }

  /// Interchangeable pending writes in the order of their calls, and how many of them are in the order so far.
  private struct Group {
    var operations: [Int] = []
    var used = 0
  }

  /// What is tried next in a state: a call in the list, and after the first return the groups of pending writes.
  private enum Candidate {
    case entry(Int)
    case group(Int, Limit)
  }

  /// What the operations that are left allow of a pending write: the latest time of its call, and a counter's maximum.
  private struct Limit {
    let time: UInt64
    var count = Int64.max
  }

  /// An operation in the order so far, and the state before it.
  private struct Choice {
    let operation: Int
    let candidate: Candidate
    let state: State
  }

  private let operations: [History.Operation]
  private let maximumSteps: Int
  private var model: RegisterModel
  private var entries: [Entry] = []
  /// The entries of each operation; -1 for pending writes.
  private var calls: [Int] = []
  private var returns: [Int] = []
  private var returnsLeft = 0
  private var groups: [Group] = []
  private var fingerprints: [Fingerprint] = []

  private var order: [Choice] = []
  private var state = State()
  private var lifted = Fingerprint()
  private var visited: Set<Visited> = []

  init(_ all: [History.Operation], maximumSteps: Int) {
    // What was refused had no effect and saw nothing, nor did a read without an answer.
    operations = all.filter { $0.outcome != .refused && ($0.isWrite || $0.outcome != .unknown) }
    self.maximumSteps = maximumSteps
    model = RegisterModel(operations)
    var chance = Chance(seed: 1)
    fingerprints = operations.map { _ in Fingerprint(high: chance.next(), low: chance.next()) }
    link()
    groupPendingWrites()
  }

  /// Makes the list: index 0 is its head. At one time calls come before returns, so that such operations overlap.
  private mutating func link() {
    var events: [(time: UInt64, isReturn: Bool, operation: Int)] = []
    for (index, operation) in operations.enumerated() where operation.outcome != .unknown {
      events.append((operation.call, false, index))
      events.append((operation.end, true, index))
    }
    events.sort { ($0.time, $0.isReturn ? 1 : 0, $0.operation) < ($1.time, $1.isReturn ? 1 : 0, $1.operation) }
    calls = [Int](repeating: -1, count: operations.count)
    returns = calls
    entries.append(Entry(operation: -1, isCall: false, previous: -1, next: events.isEmpty ? -1 : 1))
    for (index, event) in events.enumerated() {
      let place = index + 1
      entries.append(
        Entry(
          operation: event.operation, isCall: !event.isReturn, previous: place - 1,
          next: index + 1 < events.count ? place + 1 : -1))
      if event.isReturn { returns[event.operation] = place } else { calls[event.operation] = place }
    }
    returnsLeft = returns.count { $0 >= 0 }
  }

  private mutating func groupPendingWrites() {
    var indices: [RegisterModel.Step: Int] = [:]
    let pending = operations.indices.filter { returns[$0] < 0 }.sorted { operations[$0].call < operations[$1].call }
    for operation in pending {
      let index = indices[model.steps[operation]] ?? groups.count
      if index == groups.count { groups.append(Group()) }
      indices[model.steps[operation]] = index
      groups[index].operations.append(operation)
    }
    // Large increments first: the small ones can fill more of the gaps that follow.
    func amount(_ group: Group) -> Int64 {
      if case .increment(let delta) = operations[group.operations[0]].kind { delta } else { 0 }
    }
    groups = groups.sorted { amount($0) > amount($1) }
  }

  // MARK: The search

  mutating func run() -> Result {
    var candidate = Candidate.entry(entries[0].next)
    var steps = 0
    var deepest = (returnsLeft: Int.max, state: State(), stuck: -1, last: -1)
    while returnsLeft > 0 {
      steps += 1
      if steps > maximumSteps { return .exhausted }
      switch candidate {
      case .entry(let entry) where entries[entry].isCall:
        if choose(entries[entry].operation, candidate) {
          candidate = .entry(entries[0].next)
          continue
        }
      case .entry(let entry):
        if returnsLeft < deepest.returnsLeft {
          deepest = (returnsLeft, state, entries[entry].operation, order.last?.operation ?? -1)
        }
        candidate = .group(0, limit(at: entry))
        continue
      case .group(let index, let limit) where index < groups.count:
        if groups[index].used < groups[index].operations.count {
          let operation = groups[index].operations[groups[index].used]
          if operations[operation].call <= limit.time, choose(operation, candidate) {
            candidate = .entry(entries[0].next)
            continue
          }
        }
      case .group:
        // Nothing fits here, so the last choice was wrong.
        guard let last = undo() else {
          return .impossible(sentence(deepest.state, stuck: deepest.stuck, last: deepest.last))
        }
        candidate = last
      }
      switch candidate {
      case .entry(let entry): candidate = .entry(entries[entry].next)
      case .group(let index, let limit): candidate = .group(index + 1, limit)
      }
    }
    return .found
  }

  /// - Parameter firstReturn: the first return in the list.
  private func limit(at firstReturn: Int) -> Limit {
    var limit = Limit(time: operations[entries[firstReturn].operation].end)
    guard model.isCounter else { return limit }
    // Every operation that is left is a valid bound; the next ones are the tightest.
    var (entry, isPast) = (entries[0].next, false)
    while entry >= 0, !isPast || limit.count == .max {
      limit.count = min(limit.count, model.maximumCount(before: entries[entry].operation) ?? .max)
      if entry == firstReturn { isPast = true }
      entry = entries[entry].next
    }
    return limit
  }

  /// Appends an operation to the order; false if it doesn't fit or can't lead to anything new.
  private mutating func choose(_ operation: Int, _ candidate: Candidate) -> Bool {
    guard let next = model.apply(operation, to: state) else { return false }
    if case .group(_, let limit) = candidate, model.isCounter, model.count(in: next) > limit.count { return false }
    guard !isRedundant(operation, next),
      visited.insert(Visited(lifted: lifted ^ fingerprints[operation], state: next)).inserted
    else { return false }
    order.append(Choice(operation: operation, candidate: candidate, state: state))
    state = next
    lifted = lifted ^ fingerprints[operation]
    if case .group(let index, _) = candidate { groups[index].used += 1 } else { lift(operation) }
    return true
  }

  /// Whether the state after an operation can be reached with fewer of the pending writes at the end of the order.
  private mutating func isRedundant(_ operation: Int, _ next: State) -> Bool {
    let isPending = returns[operation] < 0
    if isPending, next == state { return true }
    var index = order.count - 1
    while index >= 0, returns[order[index].operation] < 0 {
      let earlier = order[index].state
      if isPending && next == earlier || model.apply(operation, to: earlier) == next { return true }
      index -= 1
    }
    return false
  }

  /// Removes the last operation from the order, and returns the candidate that it was.
  private mutating func undo() -> Candidate? {
    guard let choice = order.popLast() else { return nil }
    state = choice.state
    lifted = lifted ^ fingerprints[choice.operation]
    if case .group(let index, _) = choice.candidate { groups[index].used -= 1 } else { unlift(choice.operation) }
    return choice.candidate
  }

  private mutating func lift(_ operation: Int) {
    unlink(calls[operation])
    unlink(returns[operation])
    returnsLeft -= 1
  }

  /// Puts an operation back; in the opposite order of lifting, so that the neighbours are there.
  private mutating func unlift(_ operation: Int) {
    relink(returns[operation])
    relink(calls[operation])
    returnsLeft += 1
  }

  private mutating func unlink(_ place: Int) {
    let (previous, next) = (entries[place].previous, entries[place].next)
    entries[previous].next = next
    if next >= 0 { entries[next].previous = previous }
  }

  private mutating func relink(_ place: Int) {
    let (previous, next) = (entries[place].previous, entries[place].next)
    entries[previous].next = place
    if next >= 0 { entries[next].previous = place }
  }

  // MARK: Words

  private func sentence(_ state: State, stuck: Int, last: Int) -> String {
    guard stuck >= 0 else { return "no order explains the answers" }
    var text = "\(History.words(operations[stuck])) fits nowhere; at best the key is \(model.describe(state)) then"
    if last >= 0 { text += ", after \(History.words(operations[last]))" }
    let stuckEnd = operations[stuck].end
    let near = operations.indices.filter {
      $0 != stuck && operations[$0].call <= stuckEnd
        && (operations[$0].outcome == .unknown || operations[$0].end >= operations[stuck].call)
    }
    for index in near.suffix(12) { text += "\n    beside it: \(History.words(operations[index]))" }
    return text
  }
}
