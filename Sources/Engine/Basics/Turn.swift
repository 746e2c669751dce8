/// Time, chance, and memory that lasts as long as a turn.
struct Turn: ~Copyable {
  private let anchor = Anchor()
  /// The time by which values expire, in milliseconds since 1970 (see `ClusterClock`), and the monotonic clock in
  /// nanoseconds.
  var wall: UInt64 = 0
  var monotonic: UInt64 = 0
  /// When the first turn was.
  var startedAt: UInt64?
  /// The `Date` header's 29 bytes and the second they stand for.
  let date: UnsafeMutableRawPointer
  var dateSecond = UInt64.max
  var scratch = Scratch(capacity: 1 << 20)
  /// Log lines of this turn; valid until the next turn begins.
  var logScratch = Scratch(capacity: 1 << 14)
  /// Bytes of large values that streams may still encode in this turn.
  var streamBudget = 0
  /// The store has more to do than fits into one turn.
  var hasMaintenance = false
  /// The sentence of the refusal made last, where it isn't a fixed one.
  var problemText: [UInt8] = []
  /// Draws pauses, and numbers that tell one attempt from another.
  var chance: Chance

  init(_ chance: Chance) {
    self.chance = chance
    date = .allocate(byteCount: 32, alignment: 8)
  }

  deinit { date.deallocate() }
}
