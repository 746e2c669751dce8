import ServerWire
import Wire

/// Why a request was refused: a status, and a message that says what to do about it.
///
/// It is a trivial value, so that it can be copied between cores.
package struct Problem: Error, @unchecked Sendable {
  /// UTF-8. Either a literal, or in memory of the turn: see `Turn.problem`.
  package let message: UnsafeRawBufferPointer
  package let status: Status
  package let hasLiteralMessage: Bool
  /// The cause ends by itself, so the operation may wait instead of failing.
  package let isTransient: Bool
  /// The body's content coding is the cause, so the response lists those that are accepted.
  package let isCoding: Bool
  /// This node is out of memory.
  package let isFull: Bool

  package init(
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
  package init(_ status: Status, borrowing message: UnsafeRawBufferPointer) {
    self.message = message
    self.status = status
    (hasLiteralMessage, isTransient, isCoding, isFull) = (false, false, false, false)
  }

  /// Bytes that break HTTP's grammar.
  package init(_ violation: HTTPViolation) {
    self.init(Status(rawValue: violation.status.rawValue), violation.sentence)
  }

  /// What a write says that can't be done, and must not be left out; not for `none`.
  package init(_ field: UnservedField) {
    switch field {
    case .none: preconditionFailure("nothing is wrong")
    case .contentRange:
      self.init(
        .invalid,
        "Content-Range is not supported. Send the whole value, or use op=append, at or a patch.")
    case .contentEncoding:
      self.init(
        .unsupportedType,
        "Content-Encoding is supported only for storing a whole value. Send this body unencoded.",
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
  package static var notFound: Problem { Problem(.notFound, "There is no such key in this map.") }
  package static var pointerNotFound: Problem { Problem(.notFound, "The JSON value has nothing at this pointer.") }
  package static var preconditionFailed: Problem {
    Problem(.conditionFailed, "The key's revision does not match If-Match. Read the key again and retry.")
  }
  package static var nothingToMatch: Problem {
    Problem(.conditionFailed, "If-Match failed: the key does not exist. Omit If-Match to create it.")
  }
  package static var lapsed: Problem {
    Problem(
      .conditionFailed,
      """
      An earlier attempt applied this write, but the key has since expired or changed. Read it, and use a new \
      Idempotency-Key.
      """
    )
  }
  package static var hasValue: Problem {
    Problem(
      .conditionFailed, "If-None-Match failed: the key has a matching value. Send If-Match with its ETag to replace it."
    )
  }
  package static var badEntityTags: Problem {
    Problem(.invalid, "If-Match and If-None-Match take * or a list of quoted ETags, for example \"17-1-42\".")
  }
  package static var notANumber: Problem {
    Problem(.conflict, "The stored value is not a decimal 64-bit integer, so it can't be incremented.")
  }
  package static var counterOverflow: Problem {
    Problem(.conflict, "The counter would overflow a 64-bit integer; it was not changed.")
  }
  package static var counterAtBound: Problem {
    Problem(.conflict, "The counter would exceed the request's min or max; it was not changed.")
  }
  package static var full: Problem {
    Problem(
      .outOfMemory,
      """
      The node's memory is full. Delete keys or raise --memory; reads still work. --evict lru makes room, but only for \
      values well below --memory divided by --shards.
      """,
      isFull: true)
  }
  package static var collision: Problem {
    Problem(.outOfMemory, "Too many keys share this key's hash; this looks like an attack. Choose another key.")
  }
  package static var valueTooLarge: Problem {
    Problem(.tooLarge, "The value exceeds this node's size limit (limits.value).")
  }
  package static var editTooLarge: Problem {
    Problem(.tooLarge, "Edits work on values up to limits.editedValue; replace larger values as a whole with PUT.")
  }
  package static var batchAnswerTooLarge: Problem {
    Problem(.tooLarge, "This value would make the batch's response exceed limits.batchAnswer. Read the key separately.")
  }
  package static var keyTooLong: Problem {
    Problem(.nameTooLong, "The key exceeds this node's length limit (limits.key).")
  }
  package static var keyEmpty: Problem {
    Problem(.invalid, "The key is empty. Put it after the map's name: /v1/maps/{map}/{key}.")
  }
  package static var keyNotText: Problem {
    Problem(.invalid, "The key must be valid UTF-8 once its percent escapes are decoded.")
  }
  package static var frameKeyEmpty: Problem { Problem(.invalid, "The key is empty.") }
  package static var frameKeyNotText: Problem { Problem(.invalid, "The key must be valid UTF-8.") }
  package static var badEscape: Problem {
    Problem(.invalid, "A percent sign must be followed by two hexadecimal digits (RFC 3986).")
  }
  package static var badMapName: Problem {
    Problem(
      .invalid, "A map name must have 1 to 200 of the characters A-Z a-z 0-9 . _ - and start with a letter or digit.")
  }
  package static var badLogName: Problem {
    Problem(
      .invalid, "A log name must have 1 to 200 of the characters A-Z a-z 0-9 . _ - and start with a letter or digit.")
  }
  package static var noSuchResource: Problem {
    Problem(.notFound, "There is no such resource under /v1/. For a key that starts with v1/, use /v1/maps/default/.")
  }
  package static var methodNotAllowed: Problem {
    Problem(.unsupportedMethod, "This resource does not support that method; see Allow.")
  }
  package static var contentTypeTooLong: Problem {
    Problem(.invalid, "Content-Type must not be longer than 255 bytes.")
  }
  package static var contentTypeNotText: Problem {
    Problem(.invalid, "Content-Type must contain only visible ASCII characters and spaces.")
  }
  package static var needlessTimeToLive: Problem { Problem(.invalid, "ttl requires a write that stores a value.") }
  package static var conditionTooLong: Problem {
    Problem(.fieldTooLarge, "If-Match and If-None-Match must not be longer than 65535 bytes.")
  }
  package static var pointerTooLong: Problem { Problem(.nameTooLong, "at must not be longer than 65535 bytes.") }
  package static var unknownPatch: Problem {
    Problem(
      .unsupportedType,
      "PATCH requires application/merge-patch+json (RFC 7396) or application/json-patch+json (RFC 6902)."
    )
  }
  package static var badConcern: Problem {
    Problem(.invalid, "w must be majority, all, or the number of nodes that must store the write, from 1 to 1024.")
  }
  package static var badReadLevel: Problem { Problem(.invalid, "read must be local, committed or linearizable.") }
  package static var concernUnreachable: Problem {
    Problem(
      .unavailable, "Not applied: the write concern requires more nodes than this cluster has. Lower w or add nodes.")
  }
  package static var revisionOfOtherPartition: Problem {
    Problem(.invalid, "min-revision belongs to a different partition. Pass a revision of the same key.")
  }
  package static var revisionNotReached: Problem {
    Problem(.unavailable, "This node has not reached min-revision yet. Try again shortly.")
  }
  package static var keyReused: Problem {
    Problem(.keyReused, "This Idempotency-Key was used with a different request. Use a new key for a new request.")
  }
  package static var idempotencyKeyTooLong: Problem {
    Problem(.invalid, "Idempotency-Key exceeds this node's length limit (limits.idempotencyKey).")
  }
  package static var overloaded: Problem {
    Problem(.unavailable, "Not applied: this node is overloaded. Try again shortly.")
  }
  package static var goingDown: Problem {
    Problem(.unavailable, "Not applied: this node is shutting down. Use another node.")
  }
  package static var leaving: Problem {
    Problem(.unavailable, "Not applied: this node is leaving the cluster. Use another node.", isTransient: true)
  }
  package static var tooManyConnections: Problem {
    Problem(.unavailable, "This node has reached its connection limit (limits.connections). Try again shortly.")
  }
  package static var headTimeout: Problem {
    Problem(.timedOut, "The request headers did not arrive in time (limits.headTimeout).")
  }
  package static var bodyTimeout: Problem {
    Problem(.timedOut, "The request's body did not arrive in time (limits.bodyTimeout).")
  }
  package static var stalledUpload: Problem {
    Problem(.timedOut, "The request stopped arriving, and other clients need its memory. Send it again.")
  }
  package static var outOfHeadroom: Problem {
    Problem(.unavailable, "Not applied: this node has no memory for more pending requests. Try again shortly.")
  }
}
