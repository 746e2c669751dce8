import KVClientCore

/// Why an operation has no result.
///
/// The client has already repeated what can be repeated safely, until its timeout.
public enum KVError: Error, Equatable, Sendable {
  /// A node has refused the operation, and nothing was changed. The status is one of HTTP: 412 if a condition isn't
  /// met, 409 if the stored value doesn't fit, 403 without permission, 507 if memory is full.
  case refused(status: Int, reason: String)
  /// No node could execute the operation in time. Nothing was changed, and nothing will be.
  case unavailable(reason: String)
  /// The operation was sent, and no answer came in time. It may have been executed, or still be: read the key.
  case unknownOutcome(reason: String)

  /// Whether a condition wasn't met: the key has another revision, exists, or doesn't exist.
  public var isConflict: Bool { if case .refused(412, _) = self { true } else { false } }
}

extension KVError {
  /// The error for a reply to a write that lacks the expected result. A node that has restored a snapshot, for example,
  /// answers a retry without the revision.
  init(unusable reply: ClientAnswer) {
    self =
      reply.isFailure
      ? .refused(status: reply.status, reason: reply.sentence)
      : .unknownOutcome(reason: "The write was applied, but its result is not available.")
  }

  /// Whether a conditional write with a time to live does not hold its key: it failed, or has lapsed since.
  var isLostClaim: Bool { isConflict || codeName == ClientErrorCode.lapsed.name }
}

extension KVError: CustomStringConvertible {
  /// A sentence for people.
  public var description: String {
    switch self {
    case .refused(let status, let reason): "Refused (\(status)): \(reason)"
    case .unavailable(let reason): "Not done: \(reason)"
    case .unknownOutcome(let reason): "It is unknown whether this was done: \(reason)"
    }
  }
}

extension ClientFailure {
  /// What a caller of this library sees.
  var error: any Error {
    switch self {
    case .refused(let status, let reason): KVError.refused(status: status, reason: reason)
    case .unavailable(let reason): KVError.unavailable(reason: reason)
    case .unknown(let reason): KVError.unknownOutcome(reason: reason)
    case .cancelled: CancellationError()
    }
  }
}
