import Wire

/// Why a request was refused: a status, and a message that says what to do about it.
///
/// It is a trivial value, so that it can be copied between cores.
struct Problem: Error, @unchecked Sendable {
  /// UTF-8. Either a literal, or in memory of the turn: see `Turn.problem`.
  let message: UnsafeRawBufferPointer
  let status: Status
  let hasLiteralMessage: Bool
  /// The cause ends by itself, so the operation may wait instead of failing.
  let isTransient: Bool
  /// The body's content coding is the cause, so the response lists those that are accepted.
  let isCoding: Bool
  /// This node is out of memory.
  let isFull: Bool

  init(
    _ status: Status, _ message: StaticString = "", isTransient: Bool = false, isCoding: Bool = false,
    isFull: Bool = false
  ) {
    self.message = UnsafeRawBufferPointer(start: message.utf8Start, count: message.utf8CodeUnitCount)
    self.status = status
    hasLiteralMessage = true
    self.isTransient = isTransient
    self.isCoding = isCoding
    self.isFull = isFull
  }

  /// With a message that the caller keeps alive.
  init(_ status: Status, borrowing message: UnsafeRawBufferPointer) {
    self.message = message
    self.status = status
    (hasLiteralMessage, isTransient, isCoding, isFull) = (false, false, false, false)
  }

  /// Bytes that break HTTP's grammar.
  init(_ violation: HTTPViolation) {
    self.init(Status(rawValue: violation.status.rawValue), violation.sentence)
  }

  /// What a write says that can't be done, and must not be left out; not for `none`.
  init(_ field: UnservedField) {
    switch field {
    case .none: preconditionFailure("nothing is wrong")
    case .contentRange:
      self.init(
        .invalid,
        "Content-Range is not supported. Send the whole value, or use op=append, at or a patch.")
    case .contentEncoding:
      self.init(
        .unsupportedType,
        """
        Content-Encoding is not supported: values are stored as sent. Send the value unencoded, or name the encoding \
        in Content-Type.
        """,
        isCoding: true)
    case .unmodifiedSince:
      self.init(
        .invalid,
        "If-Unmodified-Since is not supported: values have no modification time. Use If-Match with the value's ETag.")
    case .condition:
      self.init(.invalid, "The request has an unsupported condition. Use If-Match or If-None-Match.")
    case .method:
      self.init(
        .invalid, "Method override headers are not supported. Send the request with the intended method.")
    case .timeToLive:
      self.init(.invalid, "Kvd-TTL is a response header. Set the time to live in the query: ?ttl=30s.")
    }
  }
}

/// The sentences, in one place so that one fault has one wording.
extension Problem {
  static var notFound: Problem { Problem(.notFound, "There is no such key in this map.") }
  static var pointerNotFound: Problem { Problem(.notFound, "The JSON value has nothing at this pointer.") }
  static var preconditionFailed: Problem {
    Problem(.conditionFailed, "The key's revision does not match If-Match. Read the key again and retry.")
  }
  static var nothingToMatch: Problem {
    Problem(.conditionFailed, "If-Match failed: the key does not exist. Omit If-Match to create it.")
  }
  static var lapsed: Problem {
    Problem(
      .conditionFailed,
      """
      An earlier attempt applied this write, but the key has since expired or changed. Read it, and use a new \
      Idempotency-Key.
      """
    )
  }
  static var hasValue: Problem {
    Problem(
      .conditionFailed, "If-None-Match failed: the key has a matching value. Send If-Match with its ETag to replace it."
    )
  }
  static var badEntityTags: Problem {
    Problem(.invalid, "If-Match and If-None-Match take * or a list of quoted ETags, for example \"17-1-42\".")
  }
  static var notANumber: Problem {
    Problem(.conflict, "The stored value is not a decimal 64-bit integer, so it can't be incremented.")
  }
  static var counterOverflow: Problem {
    Problem(.conflict, "The counter would overflow a 64-bit integer; it was not changed.")
  }
  static var counterAtBound: Problem {
    Problem(.conflict, "The counter would exceed the request's min or max; it was not changed.")
  }
  static var full: Problem {
    Problem(
      .outOfMemory,
      "The node's memory is full. Delete keys, raise --memory, or start with --evict lru; reads still work.",
      isFull: true)
  }
  static var collision: Problem {
    Problem(.outOfMemory, "Too many keys share this key's hash; this looks like an attack. Choose another key.")
  }
  static var valueTooLarge: Problem {
    Problem(.tooLarge, "The value exceeds this node's size limit (limits.value).")
  }
  static var editTooLarge: Problem {
    Problem(.tooLarge, "Edits work on values up to limits.editedValue; replace larger values as a whole with PUT.")
  }
  static var batchAnswerTooLarge: Problem {
    Problem(.tooLarge, "This value would make the batch's response exceed limits.batchAnswer. Read the key separately.")
  }
  static var keyTooLong: Problem {
    Problem(.nameTooLong, "The key exceeds this node's length limit (limits.key).")
  }
  static var keyEmpty: Problem {
    Problem(.invalid, "The key is empty. Put it after the map's name: /v1/maps/{map}/{key}.")
  }
  static var keyNotText: Problem {
    Problem(.invalid, "The key must be valid UTF-8 once its percent escapes are decoded.")
  }
  static var frameKeyEmpty: Problem { Problem(.invalid, "The key is empty.") }
  static var frameKeyNotText: Problem { Problem(.invalid, "The key must be valid UTF-8.") }
  static var badEscape: Problem {
    Problem(.invalid, "A percent sign must be followed by two hexadecimal digits (RFC 3986).")
  }
  static var badMapName: Problem {
    Problem(
      .invalid, "A map name must have 1 to 200 of the characters A-Z a-z 0-9 . _ - and start with a letter or digit.")
  }
  static var badLogName: Problem {
    Problem(
      .invalid, "A log name must have 1 to 200 of the characters A-Z a-z 0-9 . _ - and start with a letter or digit.")
  }
  static var noSuchResource: Problem {
    Problem(.notFound, "There is no such resource under /v1/. For a key that starts with v1/, use /v1/maps/default/.")
  }
  static var methodNotAllowed: Problem {
    Problem(.unsupportedMethod, "This resource does not support that method; see Allow.")
  }
  static var contentTypeTooLong: Problem {
    Problem(.invalid, "Content-Type must not be longer than 255 bytes.")
  }
  static var contentTypeNotText: Problem {
    Problem(.invalid, "Content-Type must contain only visible ASCII characters and spaces.")
  }
  static var needlessTimeToLive: Problem { Problem(.invalid, "ttl requires a write that stores a value.") }
  static var conditionTooLong: Problem {
    Problem(.fieldTooLarge, "If-Match and If-None-Match must not be longer than 65535 bytes.")
  }
  static var pointerTooLong: Problem { Problem(.nameTooLong, "at must not be longer than 65535 bytes.") }
  static var unknownPatch: Problem {
    Problem(
      .unsupportedType,
      "PATCH requires application/merge-patch+json (RFC 7396) or application/json-patch+json (RFC 6902)."
    )
  }
  static var badConcern: Problem {
    Problem(.invalid, "w must be majority, all, or the number of nodes that must store the write, from 1 to 1024.")
  }
  static var badReadLevel: Problem { Problem(.invalid, "read must be local, committed or linearizable.") }
  static var concernUnreachable: Problem {
    Problem(
      .unavailable, "Not applied: the write concern requires more nodes than this cluster has. Lower w or add nodes.")
  }
  static var revisionOfOtherPartition: Problem {
    Problem(.invalid, "min-revision belongs to a different partition. Pass a revision of the same key.")
  }
  static var revisionNotReached: Problem {
    Problem(.unavailable, "This node has not reached min-revision yet. Try again shortly.")
  }
  static var keyReused: Problem {
    Problem(.keyReused, "This Idempotency-Key was used with a different request. Use a new key for a new request.")
  }
  static var idempotencyKeyTooLong: Problem {
    Problem(.invalid, "Idempotency-Key exceeds this node's length limit (limits.idempotencyKey).")
  }
  static var overloaded: Problem {
    Problem(.unavailable, "Not applied: this node is overloaded. Try again shortly.")
  }
  static var goingDown: Problem { Problem(.unavailable, "Not applied: this node is shutting down. Use another node.") }
  static var leaving: Problem {
    Problem(.unavailable, "Not applied: this node is leaving the cluster. Use another node.", isTransient: true)
  }
  static var tooManyConnections: Problem {
    Problem(.unavailable, "This node has reached its connection limit (limits.connections). Try again shortly.")
  }
  static var headTimeout: Problem {
    Problem(.timedOut, "The request headers did not arrive in time (limits.headTimeout).")
  }
  static var bodyTimeout: Problem {
    Problem(.timedOut, "The request's body did not arrive in time (limits.bodyTimeout).")
  }
}
