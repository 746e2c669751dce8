import Basics
import Wire

/// The operations of one partition that cannot be executed or relayed yet, in their order.
///
/// A node returns the operations of a partition that it does not own. Later ones must not overtake those, so after a
/// change of the owner the queue passes through all of its states. Times are monotonic milliseconds.
struct PartitionQueue {
  enum State {
    case open
    /// Blocked until the previous owner has replied to these operations.
    case draining([WaitToken], until: UInt64)
    /// The new owner may not know of the change yet, so the next operation goes alone.
    case unconfirmed
    /// Blocked until the new owner has accepted that operation.
    case probing(WaitToken, until: UInt64)
  }

  private(set) var state: State = .open
  /// Those that another node has returned, which are older than all that were never sent.
  private var returned: [HeldOperation] = []
  private var unsent: [HeldOperation] = []
  /// The lowest serial in `returned`.
  private(set) var firstReturned: UInt64 = .max
  /// Unanswered writes that may be returned, by key. Draining is brief and skips a previous owner that is down, but a
  /// paused one can still return a write, so its key stays blocked until the write ends. See also `PacedUploads`.
  private var stranded: [UInt64: [(token: WaitToken, until: UInt64)]] = [:]

  var isEmpty: Bool { returned.isEmpty && unsent.isEmpty }
  var operations: [HeldOperation] { returned.sorted { $0.serial < $1.serial } + unsent }
  /// Whether `advance` may have something to do.
  var awaitsReplies: Bool { blocker != nil || !stranded.isEmpty }

  private var blocker: (tokens: [WaitToken], until: UInt64)? {
    switch state {
    case .open, .unconfirmed: nil
    case .draining(let tokens, let until): (tokens, until)
    case .probing(let token, let until): ([token], until)
    }
  }

  /// Whether a new operation on this key has to join the queue.
  func blocks(_ key: KeyRef) -> Bool { !isEmpty || blocker != nil || stranded[Self.identity(of: key)] != nil }

  mutating func append(_ operation: HeldOperation) {
    guard case .news = operation.wait else { return unsent.append(operation) }
    returned.append(operation)
    firstReturned = min(firstReturned, operation.serial)
  }

  mutating func removeAll() -> [HeldOperation] {
    defer { (returned, unsent, firstReturned) = ([], [], .max) }
    return operations
  }

  // MARK: Transitions

  /// The owner has changed while these operations were on their way to a previous one.
  mutating func ownerChanged(inFlight: [WaitToken], until: UInt64) {
    let tokens: [WaitToken] = (blocker?.tokens ?? []) + inFlight
    state = tokens.isEmpty ? .unconfirmed : .draining(tokens, until: blocker?.until ?? until)
  }

  /// Blocks a key behind a write that another node has not answered.
  mutating func strand(_ token: WaitToken, _ key: KeyRef, until: UInt64) {
    stranded[Self.identity(of: key), default: []].append((token, until))
  }

  /// An operation that only the owner accepts is being relayed.
  mutating func relayed(_ token: WaitToken, until: UInt64) {
    if case .unconfirmed = state { state = .probing(token, until: until) }
  }

  /// The new owner knows of the change by now.
  mutating func assumeConfirmed() { if case .unconfirmed = state { state = .open } }

  mutating func open() { (state, stranded) = (.open, [:]) }

  /// Ends the waits whose operations were answered or returned, or whose time is over. Returns whether any has ended.
  mutating func advance(_ postponed: borrowing PostponedOperations, now: UInt64) -> Bool {
    var hasChanged: Bool = false
    for (key, writes) in stranded
    where !writes.reversed().contains(where: { now < $0.until && postponed.isRelayed($0.token) }) {
      (stranded[key], hasChanged) = (nil, true)
    }
    guard let blocker, now >= blocker.until || !postponed.isAnyRelayed(blocker.tokens) else { return hasChanged }
    switch state {
    case .probing(let token, _): state = postponed.find(token)?.pointee.reason == .owner ? .unconfirmed : .open
    case .draining, .open, .unconfirmed: state = .unconfirmed
    }
    return true
  }

  private static func identity(of key: KeyRef) -> UInt64 { key.isAtomic ? key.atomicMapHash : key.hash }
}

extension PostponedOperations {
  fileprivate func isRelayed(_ token: WaitToken) -> Bool { find(token)?.pointee.reason == .relay }

  /// Replies mostly arrive in order, so the search starts at the end.
  fileprivate func isAnyRelayed(_ tokens: [WaitToken]) -> Bool { tokens.reversed().contains { isRelayed($0) } }
}
