import Basics
import ServerWire
import Topology
import Wire

/// Parses an HTTP request for a key into an operation.
package enum KeyRequest {
  /// Fills in everything but the operation's body: method, key, content type and options.
  @inline(__always)
  static func prepare(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, map: UnsafeRawBufferPointer,
    key: UnsafeRawBufferPointer,
    maps: borrowing MapTable, into operation: UnsafeMutablePointer<Operation>, _ shard: inout Shard
  ) throws(Problem) {

    operation.pointee.hasOptions = false
    operation.pointee.isRelayed = false
    operation.pointee.staged = nil
    operation.pointee.contentType = RecordContentType()
    switch head.pointee.method {
    case .get, .head: operation.pointee.kind = .get
    case .put, .post:
      operation.pointee.kind = .put
      if RequestHead.isPresent(head.pointee.contentType) {
        operation.pointee.contentType = try contentType(
          UnsafeRawBufferPointer(start: bytes, slice: head.pointee.contentType))
      }
    case .delete: operation.pointee.kind = .delete
    default: operation.pointee.kind = .mergePatch
    }
    // The parser accepts only visible ASCII, so a key without escapes is already valid UTF-8.
    if map.isEmpty && !head.pointee.pathHasEscapes && key.count > 0 && key.count <= shard.limits.key {
      operation.pointee.key = KeyRef(key)
    } else {
      operation.pointee.key = try decodeKey(map: map, key: key, head, bytes, operation, maps, &shard)
    }
    if RequestHead.isPresent(head.pointee.ifMatch) || RequestHead.isPresent(head.pointee.ifNoneMatch)
      || RequestHead.isPresent(head.pointee.idempotencyKey) || head.pointee.wantsOld
      || head.pointee.hasQuery && !readLoneTimeToLive(head, bytes, operation)
    {
      try prepareOptions(head, bytes, operation, &shard)
    }
    if operation.pointee.kind == .mergePatch { try preparePatch(head, bytes, operation) }
    if !head.pointee.unserved.isNone { try storeEncoding(head, bytes, operation, &shard) }
  }

  /// Reads the most common query, `ttl=DURATION` of a put. Returns false for any other.
  @inline(__always)
  private static func readLoneTimeToLive(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ operation: UnsafeMutablePointer<Operation>
  ) -> Bool {
    let (query, count) = (bytes + Int(head.pointee.query.offset), Int(head.pointee.query.count))
    guard operation.pointee.kind == .put, !operation.pointee.hasOptions, count > 4, Text.equals(query, 4, "ttl="),
      let milliseconds = Text.parseDuration(query + 4, count &- 4), milliseconds > 0
    else { return false }
    operation.pointee.expire(after: milliseconds)
    return true
  }

  /// Decodes the key into scratch memory after its map's name, and records whether the operation must be checked.
  @inline(never)
  private static func decodeKey(
    map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer, _ head: UnsafePointer<RequestHead>,
    _ bytes: UnsafePointer<UInt8>,
    _ operation: UnsafeMutablePointer<Operation>, _ maps: borrowing MapTable, _ shard: inout Shard
  ) throws(Problem) -> KeyRef {
    if map.count > min(200, shard.limits.mapName) || !isWord(map, before: key) { try shard.checkMapName(map.bytes) }
    let isDefault = map.isEmpty || map.equals("default")
    let mapCount = isDefault ? 0 : map.count
    var (key, hasEscapes, isASCII): (UnsafeRawBufferPointer, Bool, Bool) = (
      key, head.pointee.pathHasEscapes, !head.pointee.pathHasEscapes
    )
    if key.count == 1, key[0] == UInt8(ascii: "_"),
      let named: UnsafeRawBufferPointer = try shard.keyInQuery(head, bytes)
    {
      (key, hasEscapes, isASCII) = (named, false, false)
    }
    guard key.count > 0 else { throw .keyEmpty }
    guard key.count <= shard.limits.key * 3 else { throw .keyTooLong }
    let buffer = shard.turn.scratch.take(mapCount + key.count)
    if mapCount > 0 { copyBytes(buffer, map.baseAddress!, mapCount) }
    let text = (buffer + mapCount).assumingMemoryBound(to: UInt8.self)
    var count = key.count
    if hasEscapes {
      count = Text.decodePercent(key.baseAddress!.assumingMemoryBound(to: UInt8.self), key.count, into: text)
    } else {
      copyValue(text, key.baseAddress!, count)
    }
    guard count >= 0 else { throw .badEscape }
    guard count <= shard.limits.key else { throw .keyTooLong }
    guard isASCII || Text.isUTF8(text, count) else { throw .keyNotText }
    let decoded = UnsafeRawBufferPointer(start: text, count: count)
    let name = UnsafeRawBufferPointer(start: buffer, count: mapCount)
    guard maps.hasModes else {
      let hash: UInt64 = keyHash(buffer, count: mapCount &+ count, mapCount: mapCount)
      return KeyRef(map: buffer, mapCount: mapCount, key: text, keyCount: count, hash: hash)
    }
    maps.noteCheck(name, operation)
    return KeyRef(map: maps.marked(name), key: decoded)
  }

  /// Whether a map's name is letters, digits and inner dashes. The key behind it in the path allows a vector scan.
  @inline(always)
  private static func isWord(_ map: UnsafeRawBufferPointer, before key: UnsafeRawBufferPointer) -> Bool {
    guard let name = map.baseAddress?.assumingMemoryBound(to: UInt8.self), !map.isEmpty, name[0] != UInt8(ascii: "-"),
      UnsafeRawPointer(name + map.count + 1) == key.baseAddress
    else { return false }
    return Text.findNonWord(name, map.count &+ 1 &+ key.count) == map.count
  }

  /// Validates and encodes a Content-Type.
  package static func contentType(_ text: UnsafeRawBufferPointer) throws(Problem) -> RecordContentType {
    guard text.count <= ContentType.maximumCount else { throw .contentTypeTooLong }
    guard let base = text.baseAddress, text.count > 0 else { return RecordContentType() }
    let code = ContentType.code(base.assumingMemoryBound(to: UInt8.self), text.count)
    guard code == ContentType.literal else { return RecordContentType(code: code) }
    for byte in text where byte < 0x20 || byte > 0x7E { throw .contentTypeNotText }
    return RecordContentType(literal: text)
  }

  private static func preparePatch(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ operation: UnsafeMutablePointer<Operation>
  ) throws(Problem) {
    let type = bytes + Int(head.pointee.contentType.offset)
    let count = Int(head.pointee.contentType.count)
    if ContentType.isType(type, count, "application/merge-patch+json") {
      operation.pointee.kind = .mergePatch
    } else if ContentType.isType(type, count, "application/json-patch+json") {
      operation.pointee.kind = .jsonPatch
    } else {
      throw .unknownPatch
    }
  }

  /// Parses the query and conditional headers into the operation, which may change its kind.
  @inline(never)
  private static func prepareOptions(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ operation: UnsafeMutablePointer<Operation>,
    _ shard: inout Shard
  ) throws(Problem) {
    let isChecked = operation.pointee.hasOptions && operation.pointee.options.isChecked
    operation.pointee.hasOptions = true
    operation.pointee.options = OperationOptions()
    defer { if isChecked { operation.pointee.options.isChecked = operation.pointee.kind.isCheckable } }
    if RequestHead.isPresent(head.pointee.ifMatch) {
      operation.pointee.options.ifMatch = try head.pointee.entityTags(
        "if-match", first: head.pointee.ifMatch, bytes, &shard.turn.scratch)
    }
    if RequestHead.isPresent(head.pointee.ifNoneMatch) {
      operation.pointee.options.ifNoneMatch = try head.pointee.entityTags(
        "if-none-match", first: head.pointee.ifNoneMatch, bytes, &shard.turn.scratch)
    }
    try readIdempotencyKey(head, bytes, operation, limit: shard.limits.idempotencyKey)
    if head.pointee.hasQuery {
      var words = KeyWords()
      try shard.readQuery(head, bytes) { (shard, name, value) throws(Problem) in
        try read(word: name, value, into: &words, operation, &shard)
      }
      guard !words.isSend || head.pointee.method == .post else { throw .sendNeedsPost }
      try settle(words, operation, shard)
      try shard.cluster.checkLevel(of: operation.pointee.options.sync)
    }
    // Other operations have their own response body, or no useful old value.
    if head.pointee.wantsOld, operation.pointee.kind == .put || operation.pointee.kind == .delete {
      guard shard.cluster.permits(.bounds) else { throw .needs(.bounds) }
      var bounds = operation.pointee.options.bounds ?? FrameBounds()
      bounds.returnsOld = true
      operation.pointee.options.bounds = bounds
    }
    operation.pointee.body = UnsafeRawBufferPointer(start: nil, count: 0)
    try operation.pointee.validate()
  }

  /// Query parameters whose meaning depends on the method.
  private struct KeyWords {
    var hasPointer = false
    var isIncrement = false
    var isAppend = false
    var isTouch = false
    var isSend = false
    var hasDelta = false
    var hasTimeToLive = false
    var answer: AnswerLevel?
    /// In milliseconds.
    var wait: UInt32?
    var touch: UInt64?
  }

  private static func read(
    word name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, into words: inout KeyWords,
    _ operation: UnsafeMutablePointer<Operation>, _ shard: inout Shard
  ) throws(Problem) {
    if name.equals("send") {
      operation.pointee.options.pointer = value
      words.isSend = true
      return
    }
    if name.equals("answer") {
      guard let level = AnswerLevel(text: value) else { throw Problem(.invalid, "answer must be reply, ack or none.") }
      words.answer = level
      return
    }
    if name.equals("ttl"), value.equals("none") {
      guard operation.pointee.kind.takesTimeToLive else { throw .needlessTimeToLive }
      try read(bound: name, value, operation, &shard)
      words.hasTimeToLive = true
    } else if name.equals("ttl") {
      guard let milliseconds = value.asDuration, milliseconds > 0 else {
        throw .badTimeToLive
      }
      operation.pointee.options.timeToLive = milliseconds
      words.hasTimeToLive = true
    } else if name.equals("at") {
      guard value.count <= OperationTerms.maximumText else { throw .pointerTooLong }
      operation.pointee.options.pointer = value
      words.hasPointer = true
    } else if name.equals("op") {
      words.isIncrement = value.equals("incr")
      words.isAppend = value.equals("append")
      words.isTouch = value.equals("touch")
      if !words.isIncrement && !words.isAppend && !words.isTouch {
        throw Problem(.invalid, "op must be incr, append or touch.")
      }
    } else if name.equals("touch") {
      guard operation.pointee.kind == .get else {
        throw Problem(.invalid, "touch requires GET. With POST, use op=touch&ttl=30m.")
      }
      guard shard.cluster.permits(.bounds) else { throw .needs(.bounds) }
      guard let milliseconds = value.asDuration, milliseconds > 0 else { throw .badTimeToLive }
      operation.pointee.kind = .touch
      words.touch = milliseconds
    } else if name.equals("by") {
      guard let delta = value.asInteger else {
        throw Problem(.invalid, "by must be a decimal 64-bit integer.")
      }
      operation.pointee.options.delta = delta
      words.hasDelta = true
    } else if name.equals("min") || name.equals("max") || name.equals("renew") {
      try read(bound: name, value, operation, &shard)
    } else if name.equals("key") {
      guard value.elementsEqual(operation.pointee.key.name) else {
        throw Problem(.invalid, "key requires the path /v1/maps/{map}/_.")
      }
    } else if name.equals("wait") {
      guard shard.cluster.permits(.messages) else { throw .needs(.messages) }
      words.wait = try KeyRequest.readWait(value)
    } else {
      try read(clusterWord: name, value, operation, &shard.turn)
    }
  }

  /// Parses a counter's bounds, `ttl=none`, or whether an existing key's time to live is renewed.
  private static func read(
    bound name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ operation: UnsafeMutablePointer<Operation>,
    _ shard: inout Shard
  ) throws(Problem) {
    guard shard.cluster.permits(.bounds) else { throw .needs(.bounds) }
    var bounds = operation.pointee.options.bounds ?? FrameBounds()
    if name.equals("ttl") {
      bounds.isLasting = true
    } else if name.equals("renew") {
      guard let flag = value.asBoolean else { throw .badRenewal }
      bounds.keepsExpiry = !flag
    } else {
      guard let bound = value.asInteger else { throw .badBound }
      if name.equals("min") { bounds.least = bound } else { bounds.most = bound }
    }
    operation.pointee.options.bounds = bounds
  }

  /// Parses a long poll's timeout, in milliseconds.
  package static func readWait(_ value: UnsafeRawBufferPointer) throws(Problem) -> UInt32 {
    guard let time = value.asDuration, time <= 3_600_000 else {
      throw Problem(.invalid, "wait must be a duration such as 500ms, 30s or 5m, at most an hour.")
    }
    return UInt32(time)
  }

  /// Parses the cluster parameters, such as write concern and read level.
  package static func read(
    clusterWord name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer,
    _ operation: UnsafeMutablePointer<Operation>, _ turn: inout Turn
  ) throws(Problem) {
    if name.equals("w") {
      guard let concern = WriteConcern(text: value) else { throw .badConcern }
      operation.pointee.options.concern = concern
    } else if name.equals("sync") {
      guard let flag = value.asBoolean else { throw .badSync }
      operation.pointee.options.sync = flag ? .required : .inherited
    } else if name.equals("timeout") {
      guard let milliseconds = value.asDuration, milliseconds > 0, milliseconds <= 86_400_000 else {
        throw Problem(
          .invalid, "timeout must be a duration such as 500ms, 2s or 1m, at most a day; a plain number is seconds.")
      }
      operation.pointee.options.timeout = UInt32(milliseconds)
    } else if name.equals("read") {
      guard let level = ReadLevel(text: value) else {
        throw .badReadLevel
      }
      operation.pointee.options.readLevel = level
    } else if name.equals("min-revision") {
      guard let revision = Text.parseRevision(value.bytes) else {
        throw Problem(.invalid, "min-revision must be a revision as in ETag, without quotes: partition-epoch-offset.")
      }
      operation.pointee.options.minRevision = revision
      operation.pointee.options.hasMinRevision = true
    } else if name.equals("redirect") {
      guard let flag = value.asBoolean else { throw Problem(.invalid, "redirect must be true or false.") }
      operation.pointee.options.redirects = flag
    } else {
      throw turn.unknownParameter(
        name,
        known: """
          at, op, by, min, max, ttl, touch, renew, w, sync, timeout, wait, read, min-revision, redirect, send and \
          answer
          """)
    }
  }

  /// Combines the method and the query parameters into the final operation.
  private static func settle(_ words: KeyWords, _ operation: UnsafeMutablePointer<Operation>, _ shard: borrowing Shard)
    throws(Problem)
  {
    // These share fields with other parameters, so they are applied last, whatever the order of the query.
    if let wait = words.wait, operation.pointee.kind == .put {
      operation.pointee.options.range = WriteWait(milliseconds: UInt64(wait)).range
    } else if let wait = words.wait {
      operation.pointee.options.timeout = wait
      operation.pointee.options.range = FrameRange()
      // Long polls go to the owner, which sees changes first.
      if operation.pointee.options.readLevel == .local { operation.pointee.options.readLevel = .committed }
    }
    if let touch = words.touch {
      guard !words.hasTimeToLive || operation.pointee.options.timeToLive == touch else {
        throw Problem(.invalid, "touch and ttl give different times to live. Use only touch.")
      }
      var bounds = operation.pointee.options.bounds ?? FrameBounds()
      bounds.returnsOld = true
      operation.pointee.options.bounds = bounds
      operation.pointee.options.timeToLive = touch
    }
    if words.isSend { return try settleSend(words, operation, shard) }
    if (words.answer ?? .reply) != .reply { throw Problem(.invalid, "answer requires send.") }
    if words.hasPointer && words.isIncrement {
      guard shard.cluster.permits(.bounds) else { throw .needs(.bounds) }
      guard operation.pointee.kind == .put else { throw Problem(.invalid, "op requires POST.") }
      operation.pointee.kind = .increment
    } else if words.hasPointer {
      if words.isAppend || words.isTouch || operation.pointee.kind == .touch {
        throw Problem(.invalid, "at can't be combined with append or touch, which apply to the whole value.")
      }
      switch operation.pointee.kind {
      case .get: operation.pointee.kind = .pointerGet
      case .put: operation.pointee.kind = .pointerSet
      case .delete: operation.pointee.kind = .pointerRemove
      default: throw Problem(.invalid, "at can't be combined with PATCH: a patch has its own pointers.")
      }
    } else if words.isIncrement || words.isAppend || words.isTouch {
      guard operation.pointee.kind == .put else { throw Problem(.invalid, "op requires POST.") }
      operation.pointee.kind = words.isIncrement ? .increment : words.isAppend ? .append : .touch
    }
    if words.isTouch {
      guard shard.cluster.permits(.bounds) else { throw .needs(.bounds) }
      guard words.hasTimeToLive else { throw .touchNeedsTime }
    }
    // Generated clients send by=1 with every op. Without one, op=incr was probably forgotten: keep the counter intact.
    let ignoresDelta = (words.isAppend || words.isTouch) && operation.pointee.options.delta == 1
    if words.hasDelta && !words.isIncrement && !ignoresDelta { throw Problem(.invalid, "by requires op=incr.") }
  }

  /// Does the same as `settle` for a request that a worker serves.
  private static func settleSend(
    _ words: KeyWords, _ operation: UnsafeMutablePointer<Operation>, _ shard: borrowing Shard
  ) throws(Problem) {
    guard shard.cluster.permits(.handlers) else { throw .needs(.handlers) }
    // renew=true and by=1 are defaults, and have no effect.
    if operation.pointee.options.bounds == FrameBounds() { operation.pointee.options.bounds = nil }
    let options = operation.pointee.options
    guard operation.pointee.kind == .put, options.bounds == nil, options.range == nil, !options.hasMinRevision,
      !(words.hasPointer || words.isIncrement || words.isAppend || words.isTouch || options.delta != 1
        || words.hasTimeToLive)
    else { throw .sendNeedsPost }
    operation.pointee.kind = .send
    if options.timeout == 0 { operation.pointee.options.timeout = JobOptions.defaultTimeout }
    if let answer = words.answer, answer != .reply {
      operation.pointee.options.range = FrameRange(
        count: answer == .ack ? JobOptions.acknowledged : JobOptions.unanswered)
    }
  }
}

extension RequestHead {
  /// Rejects conditions on a resource that has no entity tag. If-None-Match is allowed on reads, because browsers add
  /// it automatically and a full response is valid.
  func refuseConditions() throws(Problem) {
    if Self.isPresent(ifMatch) || (Self.isPresent(ifNoneMatch) && method.isWrite) { throw .needlessCondition }
  }

  /// The value of If-Match or If-None-Match; several lines are joined in scratch memory.
  fileprivate func entityTags(
    _ name: StaticString, first: Slice, _ bytes: UnsafePointer<UInt8>, _ scratch: inout Scratch
  ) throws(Problem) -> UnsafeRawBufferPointer {
    var tags = UnsafeRawBufferPointer(start: bytes, slice: first)
    if hasRepeatedCondition {
      let all = lines(name, in: bytes).filter { !$0.isEmpty }
      tags = scratch.copy([UInt8](all.joined(separator: [UInt8(ascii: ",")])))
    }
    // An empty header usually comes from an unset variable in the client. Ignoring it would drop the condition.
    guard !tags.isEmpty else { throw .badEntityTags }
    guard tags.count <= OperationTerms.maximumText else { throw .conditionTooLong }
    return tags
  }
}

extension Problem {
  package static var badTimeToLive: Problem {
    Problem(
      .invalid, "ttl and touch must be positive durations such as 500ms, 30s, 5m, 1h or 2d; a plain number is seconds.")
  }
  static var sendNeedsPost: Problem {
    Problem(.invalid, "send requires POST, and can only be combined with answer, w, sync and timeout.")
  }
  package static var badBound: Problem { Problem(.invalid, "min and max must be decimal 64-bit integers.") }
  package static var badRenewal: Problem { Problem(.invalid, "renew must be true or false.") }
}

extension WriteConcern {
  /// Parses the `w` parameter. Returns nil if it is invalid.
  package init?(text: UnsafeRawBufferPointer) {
    if text.equals("majority") {
      self = .majority
    } else if text.equals("all") {
      self = .all
    } else {
      guard let nodes = text.asInteger else { return nil }
      self.init(nodes: nodes)
    }
  }
}

extension AnswerLevel {
  /// Parses the `answer` parameter. Returns nil if it is invalid.
  fileprivate init?(text: UnsafeRawBufferPointer) {
    if text.equals("reply") {
      self = .reply
    } else if text.equals("ack") {
      self = .ack
    } else if text.equals("none") {
      self = .none
    } else {
      return nil
    }
  }
}

extension ReadLevel {
  /// Parses the `read` parameter. Returns nil if it is invalid.
  package init?(text: UnsafeRawBufferPointer) {
    if text.equals("local") {
      self = .local
    } else if text.equals("committed") {
      self = .committed
    } else {
      guard text.equals("linearizable") else { return nil }
      self = .linearizable
    }
  }
}

extension Text {
  /// `parseSigned` over a span.
  package static func parseSigned(_ text: RawSpan) -> Int64? {
    text.withText { parseSigned($0, $1) }
  }

  /// `parseRevision` over a span.
  static func parseRevision(_ text: RawSpan) -> Revision? {
    text.withText { parseRevision($0, $1) }
  }
}
