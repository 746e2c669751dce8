import Basics
import ServerWire
import Topology
import Wire

// Executes the operations on consumer groups, at the owner of their log.
extension Keyspace {
  /// What taking or finishing a message costs of the `TurnBudget`.
  private static var deliveryCost: Int { 1 << 10 }

  /// The status `accepted` means that the operation has to be sent again; see `WaitingWriteTask`.
  mutating func executeOnGroup(_ operation: UnsafePointer<Operation>, _ shard: inout Shard) -> OperationResult {
    let request: GroupRequest
    do { request = try GroupRequest(operation, &shard) } catch { return OperationResult(error) }
    let keys: GroupKeys = GroupKeys(log: operation.pointee.key, group: request.group)
    guard !request.group.isEmpty else { return describeGroups(of: keys.log, &shard) }
    do throws(StoreError) {
      if request.action == .configure { return try configure(keys, request, &shard) }
      guard var group: ConsumerGroup = ConsumerGroup(keys, shard.store) else { return OperationResult(.noSuchGroup) }
      switch request.action {
      case .take: return try take(request, token: operation.pointee.waiterID, from: &group, &shard)
      case .done, .retry, .touch: return try update(request, in: &group, &shard)
      case .requeue, .discard: return try removeDeadLetters(request, from: &group, &shard)
      case .listDead:
        shard.turn.budget.charge(group.deliveries.count * MemoryLayout<Delivery>.stride)
        return json(group.deadLetters(request, shard), &shard)
      case .describe, .configure: return describe(&group, &shard)
      case .delete:
        let isGone: Bool = try group.delete(&shard)
        if isGone { try noteGroups(of: keys.log, &shard) }
        return OperationResult(stored: isGone ? .noContent : .accepted, shard.lastRevision(in: keys.log.partition))
      }
    } catch {
      return OperationResult(error == .full ? .logFull : Problem(error))
    }
  }

  private mutating func take(
    _ request: GroupRequest, token: UInt64, from group: inout ConsumerGroup, _ shard: inout Shard
  ) throws(StoreError) -> OperationResult {
    let floor: UInt64 = group.floor
    let isBlocked: Bool = try !group.moveDeadLetters(&shard)
    let isAvailable: Bool = group.availableAt <= shard.wall
    var list: MessageList = MessageList()
    group.take(request, token: token, shard) {
      list.add($1, ticket: GroupTicket(position: $1.position, id: $0.id, token: $0.ticketToken), group: request.group)
    }
    if isAvailable || list.count > 0 { try group.save(&shard) }
    if group.floor != floor { trimFinished(group.keys.log, &shard) }
    shard.turn.budget.charge(list.count * Self.deliveryCost)
    if isBlocked, list.count == 0 { return OperationResult(.blockedByDeadLetters) }
    // The deliveries follow their messages in the partition, so a confirmed result has only committed messages.
    return list.count == 0
      ? OperationResult(status: .accepted) : written(json(list.text + "]}\n".utf8, &shard), group, shard)
  }

  private mutating func update(_ request: GroupRequest, in group: inout ConsumerGroup, _ shard: inout Shard)
    throws(StoreError) -> OperationResult
  {
    let floor: UInt64 = group.floor
    let stale: [GroupTicket] = request.tickets.filter { !group.update($0, request, shard) }
    guard stale.count < request.tickets.count else { return OperationResult(.staleTicket) }
    try group.save(&shard)
    if group.floor != floor { trimFinished(group.keys.log, &shard) }
    shard.turn.budget.charge(request.tickets.count * Self.deliveryCost)
    var text: JSONWriter = JSONWriter()
    text.object { $0.array("stale") { for ticket in stale { $0.add(nil, ticket.position) } } }
    return written(json(text.finish(), &shard), group, shard)
  }

  private mutating func removeDeadLetters(
    _ request: GroupRequest, from group: inout ConsumerGroup, _ shard: inout Shard
  ) throws(StoreError) -> OperationResult {
    guard request.action == .requeue || group.state.firstRequeued == group.state.firstDead else {
      return OperationResult(
        Problem(.conflict, "Dead letters can be discarded once workers have taken the requeued ones."))
    }
    let count: Int =
      request.action == .requeue
      ? group.requeue(limit: request.limit, shard) : group.discard(limit: request.limit, shard)
    try group.save(&shard)
    trimFinished(group.keys.log, &shard)
    shard.turn.budget.exhaust()
    return written(json(Array("{\"count\":\(count)}\n".utf8), &shard), group, shard)
  }

  // MARK: Settings

  private mutating func configure(_ keys: GroupKeys, _ request: GroupRequest, _ shard: inout Shard) throws(StoreError)
    -> OperationResult
  {
    let existing: ConsumerGroup? = ConsumerGroup(keys, shard.store)
    guard var group: ConsumerGroup = try existing == nil ? createGroup(keys, &shard) : existing else {
      return OperationResult(.tooManyGroups)
    }
    if existing == nil, let from: UInt64 = request.from {
      group.state.next = min(max(from, group.state.next), group.positions.upperBound)
    }
    group.state.timeout = request.duration ?? group.state.timeout
    if let attempts: UInt64 = request.attempts { group.setAttempts(attempts, shard) }
    if let trims: Bool = request.trims { group.state.trim = trims ? 1 : 0 }
    try group.save(claim: existing == nil ? .write : .removal, &shard)
    try noteGroups(of: keys.log, &shard)
    var result: OperationResult = written(describe(&group, &shard), group, shard)
    if existing == nil { result.status = .created }
    return result
  }

  /// Returns a group that has yet to be saved; nil if the log has too many.
  mutating func createGroup(_ keys: GroupKeys, _ shard: inout Shard) throws(StoreError) -> ConsumerGroup? {
    let names: [[UInt8]] = shard.store.groupNames(of: keys.log)
    guard names.count < Limits.groupsPerLog else { return nil }
    guard shard.store.makeRoom(1, time: shard.wall) else { throw .full }
    var settings: LogSettings = try createLog(keys.log, &shard)
    // First, so that no group survives a failover without it.
    if settings.groups == .absent {
      if let log = shard.store.messageLog(keys.log.name, in: keys.log.partition) {
        settings.first = max(
          settings.first, shard.store.firstKept(log, settings, end: log.pointee.end, now: shard.wall))
      }
      settings.groups = .present
      try put(settings, keys.log, &shard)
    }
    var group: ConsumerGroup = ConsumerGroup(creating: keys, shard.store)
    group.setDirectory(names + [keys.group])
    return group
  }

  /// Updates a log's settings and retention after its groups have changed.
  mutating func noteGroups(of log: KeyRef, _ shard: inout Shard) throws(StoreError) {
    var settings: LogSettings = logSettings(log, shard)
    let groups: LogSettings.Groups = shard.store.groupNames(of: log).isEmpty ? .absent : .present
    if exchange(&settings.groups, with: groups) != groups {
      let isUnused: Bool = settings == LogSettings(startingAt: end(of: log, settings, shard))
      _ = try isUnused ? deleteLog(log, end: settings.first, &shard) : put(settings, log, &shard)
    }
    trimFinished(log, &shard)
  }

  /// Returns false if dead letters are left, so that it has to be called again.
  func deleteGroups(of log: KeyRef, _ shard: inout Shard) throws(StoreError) -> Bool {
    for var group in shard.store.groups(of: log) { guard try group.delete(&shard) else { return false } }
    return true
  }

  // MARK: Retention

  private mutating func trimFinished(_ log: KeyRef, _ shard: inout Shard) { trim(log, logSettings(log, shard), &shard) }

  /// The first stored position that a log with groups keeps, given the first one under its limits.
  func firstNeeded(
    of key: KeyRef, _ log: UnsafeMutablePointer<MessageLog>, _ settings: LogSettings, limited: UInt64,
    _ shard: inout Shard
  ) -> UInt64 {
    guard settings.groups == .present else { return settings.first }
    guard let groups: GroupRetention = GroupRetention(of: key, settings, &shard) else { return limited }
    // Each trim writes a record, so a few small messages wait for more.
    let gain: Int = (Int(groups.floor) - Int(settings.first)) * (log.pointee.bytes / max(1, log.pointee.count))
    return groups.trims && gain >= 8 << 10 ? groups.floor : min(groups.floor, limited)
  }

  /// Whether more messages would make a log's limits drop some that a group has not finished.
  func isQueueFull(_ key: KeyRef, _ settings: LogSettings, adding count: Int, bytes: Int, _ shard: inout Shard) -> Bool
  {
    guard settings.messages | settings.bytes != 0 else { return false }
    let end: UInt64 = end(of: key, settings, shard)
    let average: Int =
      shard.store.messageLog(key.name, in: key.partition).map { $0.pointee.bytes / max(1, $0.pointee.count) } ?? 0
    func exceedsLimits(from first: UInt64) -> Bool {
      // Otherwise a request that exceeds the limits by itself would be refused forever.
      guard first < end else { return false }
      let kept: Int = Int(end - first)
      return settings.messages > 0 && kept + count > settings.messages
        || settings.bytes > 0 && kept * average + bytes > settings.bytes
    }
    guard exceedsLimits(from: settings.first) else { return false }
    return exceedsLimits(from: GroupRetention(of: key, settings, &shard)?.floor ?? end)
  }

  // MARK: Results

  private func describe(_ group: inout ConsumerGroup, _ shard: inout Shard) -> OperationResult {
    var text: JSONWriter = JSONWriter()
    group.describe(to: &text, &shard)
    return json(text.finish(), &shard)
  }

  private func describeGroups(of log: KeyRef, _ shard: inout Shard) -> OperationResult {
    var text: JSONWriter = JSONWriter()
    text.object {
      $0.array("groups") { for group in shard.store.groups(of: log) { group.describe(to: &$0, &shard) } }
    }
    return json(text.finish(), &shard)
  }

  private func json(_ text: [UInt8], _ shard: inout Shard) -> OperationResult {
    shard.turn.budget.charge(text.count)
    var result: OperationResult = OperationResult(value: shard.turn.scratch.copy(text))
    result.contentType = RecordContentType(code: ContentType.json)
    return result
  }

  /// Makes a result wait until the group's records are confirmed.
  private func written(_ result: OperationResult, _ group: ConsumerGroup, _ shard: borrowing Shard) -> OperationResult {
    var result: OperationResult = result
    (result.hasRevision, result.revision) = (true, shard.lastRevision(in: group.keys.log.partition))
    return result
  }
}

extension Problem {
  static var noSuchGroup: Problem {
    Problem(.notFound, "The log has no such group. Create it with PUT /v1/logs/{log}?group={group}.")
  }
  static var tooManyGroups: Problem { Problem(.invalid, "A log can have at most 32 groups.") }
  static var staleTicket: Problem {
    Problem(.conflict, "The ticket no longer holds its message: it was taken again, given back, or is a dead letter.")
  }
  static var queueFull: Problem {
    Problem(.tooManyRequests, "Not applied: the log's limits are reached by messages that a group has not finished.")
  }
  static var blockedByDeadLetters: Problem {
    Problem(
      .outOfMemory,
      "The node has no memory for the group's dead letters. Use op=discard or op=requeue, or raise --memory.")
  }
  static var deletingGroups: Problem {
    Problem(
      .unavailable, "The dead letters of the log's groups are still being deleted. Repeat the request.",
      isTransient: true)
  }
}
