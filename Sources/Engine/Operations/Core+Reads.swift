import Wire

/// Whether what a read showed may be older than what was acknowledged when it was asked. The numbers are in frames.
enum Staleness: UInt8 {
  /// This node owned the partition, or the answer waited until that was certain.
  case none = 0
  /// Another node owns the partition: what is on its way to this one is missing.
  case replica = 1
  /// The node is cut off from a majority of its cluster: others may have gone on without it.
  case cutOff = 2

  /// The field of an HTTP answer.
  var field: StaticString? {
    switch self {
    case .none: nil
    case .replica: "Kvd-Stale: replica\r\n"
    case .cutOff: "Kvd-Stale: cut-off\r\n"
    }
  }

  /// The word for it.
  var word: StaticString { self == .cutOff ? "cut-off" : "replica" }
}

// How new a read is: `read` and `min-revision`.
//
//   local          what this node's copy has, labelled where that may be stale
//   committed      at the owner, what a majority has: an answer with a newer value waits until a majority has that
//   linearizable   the same, and it waits until a majority has said that it knows of no later owner (`Owner+Reads`)
//   min-revision   waits until the copy at hand has that revision
//
// An answer that waits keeps its value by a pin on the log's segment, so nothing is copied.
extension Core {
  /// Whether the answer to an operation may have to wait for other nodes; `isReplicated` holds.
  @inline(__always)
  func mayWait(_ operation: UnsafePointer<Operation>) -> Bool {
    operation.pointee.kind.isWrite || (operation.pointee.hasOptions && isDemanding(operation))
      || (!cluster.hasLease && operation.pointee.key.isCached)
  }

  @inline(never)
  private func isDemanding(_ operation: UnsafePointer<Operation>) -> Bool {
    operation.pointee.options.readLevel != .local || operation.pointee.options.hasMinRevision
  }

  /// How stale a read of this partition may be that this core answers by itself.
  func staleness(of partition: PartitionID) -> Staleness {
    if !cluster.hasLease { return .cutOff }
    return cluster.routes.table[Int(partition.rawValue)].owner == Routes.own ? .none : .replica
  }

  /// Reads, unless the level can't be had here.
  mutating func executeRead(_ operation: UnsafePointer<Operation>) -> Outcome {
    guard operation.pointee.hasOptions else { return execute(operation) }
    let options = operation.pointee.options
    if mustWaitForRevision(operation) { return Outcome(.revisionNotReached) }
    guard options.readLevel != .local else { return execute(operation) }
    let partition = operation.pointee.key.partition
    // Behind a write that waits, since it came later.
    if !operations.held.isEmpty, operations.held.has(partition) { return Outcome(.noOwnerRead) }
    let part = part(partition)
    guard let owner = replication.parts![part].owner, owner.isActive else {
      if operation.pointee.isRelayed { return wrongOwner(partition) }
      guard options.readLevel == .committed else { return Outcome(.notConfirmable) }
      // The owner can't be asked; what this copy knows that a majority has is as good.
      let outcome = execute(operation)
      if seen(outcome, partition) <= replication.parts![part].replica.committed { return outcome }
      return Outcome(.notKnownCommitted(passes: !cluster.isStalled(partition)))
    }
    if options.readLevel == .linearizable {
      guard cluster.hasLease else { return Outcome(.readOnlyRead) }
      guard owner.canConfirm else { return Outcome(.notConfirmable) }
    }
    var outcome = execute(operation)
    outcome.staleness = .none
    return outcome
  }

  /// What a majority must have before an answer may be given: the record that it shows, or if it shows that there is
  /// none, all that the log has.
  private func seen(_ outcome: Outcome, _ partition: PartitionID) -> Offset {
    outcome.hasRevision ? outcome.revision.offset : store.nextOffset(of: partition).previous
  }

  /// The same at an owner; nothing of a cached value, which no other node is to hold.
  private func shown(_ outcome: Outcome, _ operation: UnsafePointer<Operation>) -> Offset {
    operation.pointee.key.isCached ? Offset(0) : seen(outcome, operation.pointee.key.partition)
  }

  private func mustWaitForRevision(_ operation: UnsafePointer<Operation>) -> Bool {
    let options = operation.pointee.options
    guard options.hasMinRevision, options.minRevision.partition == operation.pointee.key.partition else { return false }
    return !forgetsRevision && !hasReached(options.minRevision)
  }

  /// A planted bug.
  @inline(__always)
  var forgetsRevision: Bool {
    #if DEBUG
      return configuration.mutation == .forgetsRevision
    #else
      return false
    #endif
  }

  /// Whether the outcome of a read has to wait.
  mutating func mustWait(_ outcome: Outcome, _ operation: UnsafePointer<Operation>) -> Bool {
    guard operation.pointee.hasOptions else { return false }
    if mustWaitForRevision(operation) { return outcome.status == 503 }
    return !mayShow(outcome, operation)
  }

  private mutating func mayShow(_ outcome: Outcome, _ operation: UnsafePointer<Operation>) -> Bool {
    let level = operation.pointee.options.readLevel
    // A refusal for its form shows nothing of the key.
    guard level != .local, outcome.status < 400 || outcome.status == 404 else { return true }
    let partition = operation.pointee.key.partition
    let part = part(partition)
    let last = store.nextOffset(of: partition).previous
    replication.parts![part].appended(ifOwner: last)
    guard replication.parts![part].isOwner else { return true }
    let round = level == .linearizable ? replication.parts![part].owner!.beginRound() : 0
    return replication.parts![part].owner!.maySee(shown(outcome, operation), round: round, last: last)
  }

  /// Keeps the outcome of a read until it may be shown, or the operation until it can be executed.
  mutating func wait(_ outcome: Outcome, _ operation: UnsafePointer<Operation>, _ target: Requester) {
    let partition = operation.pointee.key.partition
    guard !mustWaitForRevision(operation) else { return waitForRevision(operation, target) }
    metrics.count(.readsParked)
    var outcome = outcome
    if target.reply.frame != 0 && operation.pointee.kind == .get { showRecord(&outcome, operation.pointee.key) }
    var pin = Pin.none
    if outcome.isInLog && outcome.value.baseAddress != nil {
      pin = Pin(kind: .segment, core: UInt16(index), segment: store.pin(outcome.value))
    }
    let part = part(partition)
    let isLinearizable = operation.pointee.options.readLevel == .linearizable
    let round = isLinearizable ? replication.parts![part].owner!.beginRound() : 0
    let token = operations.postponed.add(
      target, .read, operation.pointee.kind, partition, deadline: deadline(of: operation), now: monotonicMilliseconds,
      outcome: outcome, pin: pin)
    let reader = Reader(token: token.rawValue, round: round, offset: shown(outcome, operation))
    replication.parts![part].owner!.readers.append(reader)
    replication.parts![part].owner!.expect(reader.offset)
    replication.touch(part)
  }

  // MARK: min-revision

  private mutating func waitForRevision(_ operation: UnsafePointer<Operation>, _ target: Requester) {
    metrics.count(.readsParked)
    let token = operations.postponed.add(
      target, .revision, operation.pointee.kind, operation.pointee.key.partition, deadline: deadline(of: operation),
      now: monotonicMilliseconds, outcome: Outcome(.revisionNotReached))
    operations.held.append(
      HeldOperation(
        token: token, partition: operation.pointee.key.partition, isRelayed: operation.pointee.isRelayed,
        bytes: RequestForm(operation).copy(), wait: .revision(operation.pointee.options.minRevision)))
  }
}

extension Problem {
  static var readNotConfirmed: Problem {
    Problem(
      504, "The read could not be confirmed by a majority in time. Nothing was changed: try again, or use read=local.")
  }
  static var notConfirmable: Problem {
    Problem(
      503,
      """
      The read can't be confirmed now: too few copies of the key's partition can be reached, or it is changing its \
      owner. Try again shortly, or use read=local.
      """,
      passes: true)
  }
  static func notKnownCommitted(passes: Bool) -> Problem {
    Problem(
      503,
      """
      This copy doesn't know whether a majority has the key's newest value, and its owner can't be reached. Try again \
      shortly, or use read=local.
      """,
      passes: passes)
  }
  static var readOnlyRead: Problem {
    Problem(
      503, "This node can't reach a majority of its cluster. Ask another node, or use read=local.", passes: true)
  }
  static var noOwnerRead: Problem {
    Problem(
      503, "The key's partition has no owner that can be reached from here. Try again shortly, or use read=local.",
      passes: true)
  }
  static var ownerUnreachableRead: Problem {
    Problem(
      503, "No node that holds the key can be reached from here. Ask another node, or try again shortly.", passes: true)
  }
  static var noWordRead: Problem {
    Problem(504, "The node that owns the key did not answer in time. Nothing was changed: try again.")
  }
}
