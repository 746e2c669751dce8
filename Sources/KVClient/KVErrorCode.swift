import KVClientCore

extension KVError {
  /// The kind of an error. It can be matched directly: `catch KVError.Code.tooLarge`.
  public struct Code: Hashable, Sendable {
    /// The equivalent HTTP status.
    public let status: Int

    /// A name, key, pointer or option is invalid.
    public static let invalidRequest = Code(status: 400)
    /// The token is missing or unknown.
    public static let unauthenticated = Code(status: 401)
    /// The token or a handler doesn't permit the operation.
    public static let permissionDenied = Code(status: 403)
    /// The operation needs a value that doesn't exist.
    public static let notFound = Code(status: 404)
    /// The stored value or the map's mode doesn't allow the operation, or a counter would exceed its bounds.
    public static let invalidState = Code(status: 409)
    /// The changes since a cursor are no longer available.
    public static let cursorExpired = Code(status: 410)
    /// A ``KVCondition`` wasn't met.
    public static let conditionFailed = Code(status: 412)
    /// A value, batch or reply exceeds a size limit.
    public static let tooLarge = Code(status: 413)
    /// The key exceeds the size limit.
    public static let keyTooLong = Code(status: 414)
    /// A handler or a check rejected the value.
    public static let validationFailed = Code(status: 422)
    /// A handler threw an error that isn't a refusal.
    public static let handlerFailed = Code(status: 500)
    /// No node could execute the operation in time.
    public static let unavailable = Code(status: 503)
    /// The operation may or may not have been applied.
    public static let unknownOutcome = Code(status: 504)
    /// A node's memory is full.
    public static let outOfMemory = Code(status: 507)

    /// Whether an error is a ``KVError`` with this code.
    public static func ~= (code: Code, error: any Error) -> Bool { (error as? KVError)?.code == code }
  }

  /// The kind of this error.
  public var code: Code {
    switch self {
    case .refused(let status, _): Code(status: status)
    case .unavailable: .unavailable
    case .unknownOutcome: .unknownOutcome
    }
  }

  /// The stable code that HTTP responses and the other libraries use, such as `condition-failed` or `stale-ticket`.
  ///
  /// It tells some causes apart that share a ``code``. Their `reason` ends with it, in brackets.
  public var codeName: String {
    switch self {
    case .refused(_, let reason), .unavailable(let reason), .unknownOutcome(let reason):
      if let cause: ClientErrorCode = ClientErrorCode(taggedIn: reason) { return cause.name }
    }
    return switch code.status {
    case 400: "invalid"
    case 401: "unauthenticated"
    case 403: "forbidden"
    case 404: "not-found"
    case 409: "conflict"
    case 412: "condition-failed"
    case 413, 414, 431: "too-large"
    case 422: "key-reused"
    case 429: "too-many-requests"
    case 503: "unavailable"
    case 504: "unknown-outcome"
    case 507: "out-of-memory"
    default: "error"
    }
  }

  /// Creates an error, for example to reject a request in a handler.
  public init(_ code: Code, reason: String) {
    switch code.status {
    case Code.unavailable.status: self = .unavailable(reason: reason)
    case Code.unknownOutcome.status: self = .unknownOutcome(reason: reason)
    default: self = .refused(status: code.status, reason: reason)
    }
  }
}
