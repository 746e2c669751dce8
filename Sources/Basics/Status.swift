import Wire

/// How an operation ended.
///
/// The raw value is the code that frames carry. Workers may choose codes that have no name here, so this is not an
/// enum. The HTTP front end converts it with `HTTPStatus.init(_:)`.
package struct Status: Equatable, BitwiseCopyable {
  package let rawValue: UInt16

  @inline(__always) package init(rawValue: UInt16) { self.rawValue = rawValue }

  @inline(__always) package static var ok: Status { Status(rawValue: 200) }
  @inline(__always) package static var created: Status { Status(rawValue: 201) }
  @inline(__always) package static var accepted: Status { Status(rawValue: 202) }
  @inline(__always) package static var noContent: Status { Status(rawValue: 204) }
  @inline(__always) package static var partialContent: Status { Status(rawValue: 206) }
  @inline(__always) package static var notModified: Status { Status(rawValue: 304) }
  @inline(__always) package static var redirect: Status { Status(rawValue: 307) }
  @inline(__always) package static var invalid: Status { Status(rawValue: 400) }
  @inline(__always) package static var unauthenticated: Status { Status(rawValue: 401) }
  @inline(__always) package static var forbidden: Status { Status(rawValue: 403) }
  @inline(__always) package static var notFound: Status { Status(rawValue: 404) }
  @inline(__always) package static var unsupportedMethod: Status { Status(rawValue: 405) }
  @inline(__always) package static var timedOut: Status { Status(rawValue: 408) }
  @inline(__always) package static var conflict: Status { Status(rawValue: 409) }
  @inline(__always) package static var conditionFailed: Status { Status(rawValue: 412) }
  @inline(__always) package static var tooLarge: Status { Status(rawValue: 413) }
  @inline(__always) static var nameTooLong: Status { Status(rawValue: 414) }
  @inline(__always) static var unsupportedType: Status { Status(rawValue: 415) }
  @inline(__always) package static var badRange: Status { Status(rawValue: 416) }
  @inline(__always) package static var wrongOwner: Status { Status(rawValue: 421) }
  @inline(__always) package static var keyReused: Status { Status(rawValue: 422) }
  @inline(__always) package static var tooManyRequests: Status { Status(rawValue: 429) }
  @inline(__always) static var fieldTooLarge: Status { Status(rawValue: 431) }
  @inline(__always) package static var internalError: Status { Status(rawValue: 500) }
  @inline(__always) package static var unavailable: Status { Status(rawValue: 503) }
  @inline(__always) package static var unknownResult: Status { Status(rawValue: 504) }
  @inline(__always) package static var outOfMemory: Status { Status(rawValue: 507) }

  /// Whether the operation did what was asked. `notModified` and `redirect` are neither successes nor errors.
  @inline(__always) package var isSuccess: Bool { rawValue < 300 }
  @inline(__always) package var isError: Bool { rawValue >= 400 }
  /// Whether the cause is the state of the node or cluster, so that a retry may succeed.
  @inline(__always) package var isServerError: Bool { rawValue >= 500 && !isHandlers }

  /// Whether a worker chose it, although kvd gives the same code a meaning; see `JobAnswer.senderStatus`.
  @inline(__always) package var isHandlers: Bool { rawValue >= JobAnswer.ownStatusOffset }
  /// The number that HTTP clients see.
  @inline(__always) package var code: UInt16 { isHandlers ? rawValue &- JobAnswer.ownStatusOffset : rawValue }
}
