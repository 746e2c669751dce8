import Basics
import ServerWire
import Topology
import Wire

/// A consumer group for the duration of one operation. All its state is in records; see the article on queues.
///
/// Positions are those that clients see.
struct ConsumerGroup {
  /// The start of the state record.
  struct State: BitwiseCopyable {
    /// The settings: milliseconds for which a worker holds a message, its attempts, and 1 for `trim`.
    var timeout: UInt64 = 30_000
    var attempts: UInt64 = 5
    var trim: UInt64 = 0
    /// The first message that was never taken.
    var next: UInt64 = 1
    /// Dead letters are numbered. The requeued ones that wait for a worker come first.
    var firstRequeued: UInt64 = 0
    var firstDead: UInt64 = 0
    var letterEnd: UInt64 = 0
    /// A snapshot's dead letters below this number are not restored again.
    var restoredEnd: UInt64 = .max
  }

  let keys: GroupKeys
  var state: State = State()
  var deliveries: DeliveryTable
  var changes: GroupChanges = GroupChanges()
  /// The log's `base`, and the positions of its messages.
  private let base: UInt64
  let positions: Range<UInt64>

  /// Bytes of messages after which an operation stops.
  static var sliceBytes: Int { 128 << 10 }

  /// A new group, which starts at the log's first message.
  init(creating keys: GroupKeys, _ store: borrowing Store) {
    let settings: LogSettings = store.logSettings(keys.log)
    let end: UInt64 = max(settings.first, store.messageLog(keys.log.name, in: keys.log.partition)?.pointee.end ?? 0)
    (self.keys, deliveries, base) = (keys, DeliveryTable(keys), settings.base)
    positions = settings.first - base..<end - base
    state.next = positions.lowerBound
  }

  init?(_ keys: GroupKeys, _ store: borrowing Store) {
    guard let value: UnsafeRawBufferPointer = keys.record(.state, store)?.value else { return nil }
    self.init(creating: keys, store)
    state = value.loadUnaligned(as: State.self)
    // A restore into an empty log may have moved its start.
    state.next = max(state.next, positions.lowerBound)
    deliveries = DeliveryTable(keys, UnsafeRawBufferPointer(rebasing: value[MemoryLayout<State>.size...]))
  }

  /// Writes all changes. Finishing messages frees memory in the end, so by default it may use the reserve.
  mutating func save(claim: Store.Claim = .removal, _ shard: inout Shard) throws(StoreError) {
    var record: [UInt8] = []
    record.append(raw: state)
    deliveries.save(to: &record, &changes, shard.store)
    changes.put(.state, record)
    try exchange(&changes, with: GroupChanges()).apply(keys, claim: claim, &shard)
  }

  // MARK: Reading

  /// The first message that the log must keep.
  var floor: UInt64 { min(state.next, deliveries.firstID) }

  /// Messages that wait for their first attempt.
  var waiting: UInt64 {
    positions.upperBound - min(positions.upperBound, state.next) + state.firstDead - state.firstRequeued
  }

  /// From when a worker would get a message, unless the group changes.
  var availableAt: UInt64 {
    waiting > 0 && deliveries.count < Limits.unfinishedMessages ? 0 : deliveries.earliestDeadline
  }

  func letter(_ number: UInt64, _ store: borrowing Store) -> DeadLetter? {
    keys.record(.letter(number), store).flatMap { DeadLetter($0.value) }
  }

  /// The message of a delivery, in the form that it would have as a dead letter.
  func content(of delivery: Delivery, _ store: borrowing Store) -> DeadLetter? {
    let attempts: UInt64 = UInt64(delivery.attempts)
    if let number: UInt64 = delivery.letter {
      return letter(number, store).map { DeadLetter(position: $0.position, attempts: attempts, message: $0.message) }
    }
    return store.messageLog(keys.log.name, in: keys.log.partition).flatMap {
      store.message(at: base + delivery.id, of: $0)
    }
    .map { DeadLetter(position: delivery.id, attempts: attempts, message: $0) }
  }

  func isExhausted(_ delivery: Delivery) -> Bool { delivery.isExhausted(after: state.attempts) }

  /// The dead letters that have yet to be copied out of the log.
  mutating func exhausted(_ shard: borrowing Shard) -> [Delivery] {
    let now: UInt64 = shard.wall
    let attempts: UInt64 = state.attempts
    return deliveries.due(at: now + Self.copyRetry, shard.store) { $0.isDead(after: attempts, at: now) }
  }

  /// The number of `exhausted` deliveries. It copies none of them, and charges the turn's budget.
  func countExhausted(_ shard: inout Shard) -> Int {
    let (now, attempts): (UInt64, UInt64) = (shard.wall, state.attempts)
    let (count, bytes): (Int, Int) = deliveries.countDue(at: now + Self.copyRetry, shard.store) {
      $0.isDead(after: attempts, at: now)
    }
    shard.turn.budget.charge(bytes)
    return count
  }

  // MARK: Taking and finishing

  /// Hands out messages, oldest first. A request that is repeated gets the messages that it still holds.
  mutating func take(
    _ request: GroupRequest, token: UInt64, _ shard: borrowing Shard, _ visit: (Delivery, DeadLetter) -> Void
  ) {
    let held: [Delivery] = deliveries.held(by: token, at: shard.wall, shard.store)
    let horizon: UInt64 = shard.has(.deliversHeldMessages) ? .max : shard.wall
    var known: ArraySlice<Delivery> = ArraySlice(held)
    if held.isEmpty {
      known += deliveries.due(at: horizon, limit: request.limit, shard.store) { [state] in
        !$0.isExhausted(after: state.attempts)
      }
    }
    var bytes: Int = 0
    for _ in 0..<(held.isEmpty ? request.limit : held.count) where bytes < Self.sliceBytes {
      guard var delivery: Delivery = known.popFirst() ?? takeNew() else { return }
      (delivery.deadline, delivery.token, delivery.isHeld) = (
        shard.wall + (request.duration ?? state.timeout), token, true
      )
      if held.isEmpty { delivery.attempts += 1 }
      let found: DeadLetter? = content(of: delivery, shard.store)
      deliveries.set(delivery.id, to: found == nil || shard.has(.forgetsDeliveries) ? nil : delivery, shard.store)
      guard let found else { continue }
      visit(delivery, found)
      bytes += found.message.length
    }
  }

  private mutating func takeNew() -> Delivery? {
    guard waiting > 0, deliveries.count < Limits.unfinishedMessages else { return nil }
    guard state.firstRequeued == state.firstDead else {
      state.firstRequeued += 1
      return Delivery(id: Delivery.letterBit + state.firstRequeued - 1)
    }
    state.next += 1
    return Delivery(id: state.next - 1)
  }

  /// Acknowledges, retries or extends a delivery. Returns false if the ticket no longer holds its message.
  mutating func update(_ ticket: GroupTicket, _ request: GroupRequest, _ shard: borrowing Shard) -> Bool {
    guard var delivery: Delivery = deliveries.find(ticket.id, shard.store) else {
      // An acknowledgement can be repeated.
      let wasTaken: Bool = Delivery(id: ticket.id).letter.map { $0 < state.firstRequeued } ?? (ticket.id < state.next)
      return request.action == .done && wasTaken && !mayBeDead(ticket, shard.store)
    }
    guard delivery.ticketToken == ticket.token else { return false }
    if request.action == .done {
      finish(delivery, shard.store)
      return true
    }
    guard delivery.isHeld, delivery.deadline > shard.wall || !isExhausted(delivery) else {
      return request.action == .retry
    }
    delivery.isHeld = request.action == .touch
    delivery.deadline =
      shard.wall
      + (delivery.isHeld ? request.duration ?? state.timeout : isExhausted(delivery) ? 0 : request.duration ?? 0)
    deliveries.set(delivery.id, to: delivery, shard.store)
    return true
  }

  /// Whether the message has a copy, from which it may be delivered again.
  private func mayBeDead(_ ticket: GroupTicket, _ store: borrowing Store) -> Bool {
    keys.record(.marker(ticket.position), store) != nil
  }

  private mutating func finish(_ delivery: Delivery, _ store: borrowing Store) {
    deliveries.set(delivery.id, to: nil, store)
    if let number: UInt64 = delivery.letter { removeLetter(number, store) }
  }

  // MARK: Dead letters

  /// Milliseconds after which a dead letter is tried again that found no memory.
  private static var copyRetry: UInt64 { 1000 }

  /// Copies the next dead letters out of the log, and saves the group if there were any.
  ///
  /// - Returns: false if they find no memory, and keep waiting messages from being taken.
  mutating func moveDeadLetters(_ shard: inout Shard) throws(StoreError) -> Bool {
    let dead: [Delivery] = deliveries.due(at: shard.wall, limit: Limits.takenMessages, shard.store).filter(isExhausted)
    guard !dead.isEmpty else { return true }
    var moved: ConsumerGroup = self
    for delivery in dead where moved.changes.bytes < Self.sliceBytes {
      moved.finish(delivery, shard.store)
      if let letter: DeadLetter = content(of: delivery, shard.store) { moved.add(letter) }
    }
    shard.turn.budget.charge(moved.changes.bytes + dead.count * TurnBudget.operationCost)
    // On a full node, a copy is worth the overdraft if it lets the log drop many finished messages.
    let freesMore: Bool = state.next - floor > 2 * deliveries.count
    if (try? moved.save(claim: freesMore ? .adjustment : .write, &shard)) != nil {
      self = moved
      return true
    }
    // They stay due, so that every take tries again or reports the cause.
    guard waiting == 0 || deliveries.count < Limits.unfinishedMessages else { return false }
    for var delivery in dead {
      (delivery.deadline, delivery.isHeld) = (shard.wall + Self.copyRetry, false)
      deliveries.set(delivery.id, to: delivery, shard.store)
    }
    try save(&shard)
    return true
  }

  mutating func add(_ letter: DeadLetter) {
    changes.put(.marker(letter.position), [])
    changes.put(.letter(state.letterEnd), letter.bytes)
    state.letterEnd += 1
  }

  private mutating func removeLetter(_ number: UInt64, _ store: borrowing Store) {
    guard let letter: DeadLetter = letter(number, store) else { return }
    changes.remove(.letter(number))
    changes.remove(.marker(letter.position))
  }

  /// Changes the setting. Dead letters stay dead, whether or not they were copied yet.
  mutating func setAttempts(_ attempts: UInt64, _ shard: borrowing Shard) {
    for var delivery in attempts > state.attempts ? exhausted(shard) : [] {
      delivery.markDead()
      deliveries.set(delivery.id, to: delivery, shard.store)
    }
    state.attempts = attempts
  }

  /// Gives the oldest dead letters all their attempts again, and returns their number.
  mutating func requeue(limit: Int, _ shard: borrowing Shard) -> Int {
    let copied: Int = min(limit, Int(state.letterEnd - state.firstDead))
    state.firstDead += UInt64(copied)
    let rest: ArraySlice<Delivery> = exhausted(shard).prefix(limit - copied)
    for delivery in rest { deliveries.set(delivery.id, to: Delivery(id: delivery.id), shard.store) }
    return copied + rest.count
  }

  /// Deletes the oldest dead letters, and returns their number. No requeued one may be waiting.
  mutating func discard(limit: Int, _ shard: borrowing Shard) -> Int {
    let copied: Int = removeLetters(limit: limit, shard.store)
    let rest: ArraySlice<Delivery> = exhausted(shard).prefix(limit - copied)
    for delivery in rest { finish(delivery, shard.store) }
    return copied + rest.count
  }

  private mutating func removeLetters(limit: Int, _ store: borrowing Store) -> Int {
    let numbers: Range<UInt64> = (state.firstRequeued..<state.letterEnd).prefix(limit)
    for number in numbers { removeLetter(number, store) }
    (state.firstRequeued, state.firstDead) = (numbers.upperBound, max(state.firstDead, numbers.upperBound))
    return numbers.count
  }

  /// Deletes the group, or a slice of its dead letters if it has many. Returns whether it is gone.
  mutating func delete(_ shard: inout Shard) throws(StoreError) -> Bool {
    let copies: [Delivery] = deliveries.due(at: .max, shard.store).filter { $0.letter != nil }
    for delivery in copies.prefix(Limits.takenMessages) { finish(delivery, shard.store) }
    guard max(copies.count, removeLetters(limit: Limits.takenMessages, shard.store)) < Limits.takenMessages else {
      try save(&shard)
      shard.turn.budget.exhaust()
      return false
    }
    _ = try keys.withKey(.state) { (key) throws(StoreError) in try shard.store.remove(key, time: shard.wall) }
    deliveries.removeAll(&changes)
    setDirectory(shard.store.groupNames(of: keys.log))
    try changes.apply(keys, claim: .removal, &shard)
    return true
  }

  mutating func setDirectory(_ names: [[UInt8]]) {
    guard !names.isEmpty else { return changes.remove(.directory) }
    changes.put(.directory, Array(names.sorted { $0.lexicographicallyPrecedes($1) }.joined(separator: [0])))
  }
}

extension Store {
  /// The names of a log's groups, in order.
  func groupNames(of log: KeyRef) -> [[UInt8]] {
    // After a failover, the directory may name a group that has no state.
    let names: [[UInt8]] =
      GroupKeys(log: log, group: []).record(.directory, self)?.value.split(separator: 0).map(Array.init) ?? []
    return names.filter { GroupKeys(log: log, group: $0).record(.state, self) != nil }
  }

  func groups(of log: KeyRef) -> [ConsumerGroup] {
    groupNames(of: log).compactMap { ConsumerGroup(GroupKeys(log: log, group: $0), self) }
  }
}
