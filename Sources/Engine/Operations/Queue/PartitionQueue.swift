import Basics
import Wire

/// The operations of one partition that cannot be executed or relayed yet, in their order.
///
/// A node returns the operations of a partition that it does not own. Later ones must not overtake those, so after a
/// change of the owner the queue passes through its states in turn. Times are monotonic milliseconds.
struct PartitionQueue {
  enum State {
    case open
    /// Blocked until the previous owner has replied to these operations.
    case draining([WaitToken], until: UInt64)
    /// The new owner may not know of the change yet.
    case unconfirmed
    /// Blocked until the new owner has accepted the first operation.
    case probing(WaitToken, until: UInt64)
    /// The first operation may still be returned, but that has become unlikely. So each write blocks only its key.
    case guardingKeys(WaitToken)
  }

  private struct StrandedWrite {
    let token: WaitToken
    let until: UInt64
    /// Whether it went to the current owner, who returns none once it has accepted the first operation.
    let isAtNewOwner: Bool
  }

  private(set) var state: State = .open
  /// When the first operation was sent to the new owner.
  private var probedAt: UInt64 = 0
  /// Until when the new owner is likely not to know of the change.
  private var probesUntil: UInt64 = 0
  /// Those that another node has returned, which are older than all that were never sent.
  private var returned: [HeldOperation] = []
  private var unsent: [HeldOperation] = []
  /// The lowest serial in `returned`.
  private(set) var firstReturned: UInt64 = .max
  /// Unanswered writes that may be returned, by key. Draining is brief and skips a previous owner that is down, but a
  /// paused one can still return a write, so its key stays blocked until the write ends. See also `PacedUploads`.
  private var stranded: [UInt64: [StrandedWrite]] = [:]

  var isEmpty: Bool { returned.isEmpty && unsent.isEmpty }
  var operations: [HeldOperation] { returned.sorted { $0.serial < $1.serial } + unsent }
  /// Whether the owner has accepted an operation since the last change.
  var isConfirmed: Bool { if case .open = state { true } else { false } }
  /// Whether `advance` may have something to do.
  var awaitsReplies: Bool {
    switch state {
    case .open, .unconfirmed: !stranded.isEmpty
    case .draining, .probing, .guardingKeys: true
    }
  }

  private var blocker: (tokens: [WaitToken], until: UInt64)? {
    switch state {
    case .open, .unconfirmed, .guardingKeys: nil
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
  mutating func ownerChanged(inFlight: [WaitToken], until: UInt64, probesUntil: UInt64) {
    self.probesUntil = probesUntil
    let tokens: [WaitToken] = (blocker?.tokens ?? []) + inFlight
    state = tokens.isEmpty ? .unconfirmed : .draining(tokens, until: blocker?.until ?? until)
  }

  /// Blocks a key behind a write that another node has not answered.
  mutating func strand(_ token: WaitToken, _ key: KeyRef, until: UInt64, isAtNewOwner: Bool = false) {
    let write: StrandedWrite = StrandedWrite(token: token, until: until, isAtNewOwner: isAtNewOwner)
    stranded[Self.identity(of: key), default: []].append(write)
  }

  /// An operation that only the owner accepts is being relayed.
  ///
  /// - Parameter key: the key that it writes, if later operations on that key must not overtake it.
  mutating func relayed(_ token: WaitToken, writing key: KeyRef?, now: UInt64, until: UInt64) {
    switch state {
    case .open, .draining, .probing: return
    case .unconfirmed:
      (state, probedAt) = (now < probesUntil ? .probing(token, until: until) : .guardingKeys(token), now)
    case .guardingKeys: break
    }
    if let key { strand(token, key, until: .max, isAtNewOwner: true) }
  }

  mutating func open() { (state, stranded) = (.open, [:]) }

  /// Ends the waits whose operations were answered or returned, or whose time is over. Returns whether any has ended.
  ///
  /// - Parameter answeredPing: when the newest ping that the owner has answered was sent. A refusal is immediate, so
  ///   earlier operations that have not been returned were accepted, even if their results take longer.
  mutating func advance(_ postponed: borrowing PostponedOperations, answeredPing: UInt64, now: UInt64) -> Bool {
    var hasChanged: Bool = false
    for (key, writes) in stranded
    where !writes.reversed().contains(where: { now < $0.until && postponed.isRelayed($0.token) }) {
      (stranded[key], hasChanged) = (nil, true)
    }
    switch state {
    case .draining(let tokens, let until) where now >= until || !postponed.isAnyRelayed(tokens): state = .unconfirmed
    case .probing(let token, _) where answeredPing > probedAt || !postponed.isRelayed(token),
      .guardingKeys(let token) where answeredPing > probedAt || !postponed.isRelayed(token):
      if postponed.find(token)?.pointee.reason == .owner { state = .unconfirmed } else { confirm() }
    case .probing(let token, let until) where now >= until: state = .guardingKeys(token)
    case .open, .unconfirmed, .draining, .probing, .guardingKeys: return hasChanged
    }
    return true
  }

  private mutating func confirm() {
    state = .open
    stranded = stranded.mapValues { writes in writes.filter { !$0.isAtNewOwner } }.filter { !$0.value.isEmpty }
  }

  private static func identity(of key: KeyRef) -> UInt64 { key.isAtomic ? key.atomicMapHash : key.hash }
}

extension PostponedOperations {
  fileprivate func isRelayed(_ token: WaitToken) -> Bool { find(token)?.pointee.reason == .relay }

  /// Replies mostly arrive in order, so the search starts at the end.
  fileprivate func isAnyRelayed(_ tokens: [WaitToken]) -> Bool { tokens.reversed().contains { isRelayed($0) } }
}
