import Basics

// Maps whose writes workers check (`{"mode":"checked"}`). The owner doesn't execute such a write, but keeps it as a
// job: see `Core+Jobs`. If a worker agrees, the write is executed as it came, with all its terms.
extension Core {
  /// Has a worker check a write; the result if none will, nil if it comes later.
  mutating func checkWrite(
    _ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester
  ) -> OperationResult? {
    guard let staged = operation.pointee.staged else { return acceptJob(operation, target) }
    // The job has a copy: it may wait for long.
    defer { shard.discard(staged) }
    return withUnsafeTemporaryAllocation(of: Operation.self, capacity: 1) { room in
      room.initialize(repeating: operation.pointee)
      room[0].staged = nil
      room[0].body = staged.value
      return acceptJob(room.baseAddress!, target)
    }
  }

  /// What is wrong with a write that is to be checked, whatever the state of its key.
  func checkProblem(of operation: UnsafePointer<Operation>) -> Problem? {
    guard operation.pointee.kind == .put || operation.pointee.kind == .delete else { return .uncheckable }
    return operation.pointee.body.count > limits.editedValue ? .tooLargeToCheck : nil
  }
}

extension JobTopic {
  /// The type of the writes that are to be checked. No other request has it.
  static let check = Array("write".utf8)

  /// Whether its jobs are such writes.
  var isCheck: Bool { type == JobTopic.check }
}

extension OperationKind {
  /// Whether it changes a value by itself, and so is checked where the map wants that.
  var isCheckable: Bool {
    switch self {
    case .put, .delete, .increment, .append, .pointerSet, .pointerRemove, .mergePatch, .jsonPatch: true
    default: false
    }
  }
}

extension Problem {
  static var noChecker: Problem {
    Problem(
      .unavailable,
      """
      Not applied: this map's writes are checked by workers, and no worker is connected. Start one, or set the mode \
      to replicated.
      """
    )
  }
  static var uncheckable: Problem {
    Problem(
      .conflict,
      "Not applied: this map's writes are checked by workers, which need whole values. Use PUT or DELETE, or a handler."
    )
  }
  static var tooLargeToCheck: Problem {
    Problem(
      .tooLarge, "Not applied: this map's writes are checked by workers, and the value exceeds limits.editedValue.")
  }
  static var checkTypeIsTaken: Problem {
    Problem(.invalid, "The request type write is reserved for checked writes. Choose another type.")
  }
  static var checkChangesNothing: Problem {
    Problem(.invalid, "Not applied: a worker can only accept or reject a checked write. Omit value.")
  }
}
