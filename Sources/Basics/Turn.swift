/// Time, chance, and memory that lasts as long as a turn.
package struct Turn: ~Copyable {
  private let anchor = Anchor()
  /// The time by which values expire, in milliseconds since 1970 (see `ClusterClock`), and the monotonic clock in
  /// nanoseconds.
  package var wall: UInt64 = 0
  package var monotonic: UInt64 = 0
  /// How far `wall` may be behind the time of the other nodes.
  package var clockLag: ClockLag = ClockLag()
  /// When the first turn was.
  package var startedAt: UInt64?
  /// When this core did not run.
  package var stalls = StallHistory()
  /// The `Date` header's 29 bytes and the second they stand for.
  package let date: UnsafeMutableRawPointer
  package var dateSecond = UInt64.max
  package var scratch = Scratch(capacity: 1 << 20)
  /// Log lines, commands and error messages of this turn. Unlike `scratch`, it is valid until the next turn begins.
  package var messages = Scratch(capacity: 1 << 14)
  /// Bytes of large values that streams may still encode in this turn.
  package var streamBudget = 0
  /// What edits, scans, batches and tasks may still do in this turn.
  package var budget: TurnBudget = TurnBudget()
  /// The same for pipelined requests. It is separate, so that a busy node still serves its watchers and listings.
  package var inputBudget: TurnBudget = TurnBudget()
  /// Whether the store's remaining work waits for the next turn.
  @inline(__always) package var pausesMaintenance: Bool { budget.isResting && hasMaintenance }
  /// The store has more to do than fits into one turn.
  package var hasMaintenance = false
  /// Draws pauses, and numbers that tell one attempt from another.
  package var chance: Chance

  /// Bytes of large values that all streams of a core classify and encode in one turn: a few milliseconds at worst.
  package static var streamBytes: Int { 512 << 10 }

  /// Waiting requests that one turn wakes, and as many that it times out. Each may cost a send.
  package static var responses: Int { 64 }

  package init(_ chance: Chance) {
    self.chance = chance
    date = .allocate(byteCount: 32, alignment: 8)
  }

  deinit { date.deallocate() }

  /// A problem whose message is not a literal. It is valid until the next turn begins.
  package mutating func problem(_ status: Status, _ message: String) -> Problem {
    Problem(status, borrowing: messages.copy(Array(message.utf8)))
  }

  /// The problem of a batch that fails because of one of its operations.
  package mutating func problem(_ cause: Problem, inOperation index: Int) -> Problem {
    let text = Array("Nothing was changed. operations[\(index)]: ".utf8) + cause.message
    return Problem(cause.status, borrowing: messages.copy(text))
  }
}
