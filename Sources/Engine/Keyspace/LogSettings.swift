import Basics
import Wire

/// What is known of an ordered log beside its messages: a record under the log's name, so it is replicated like any
/// other and outlives the messages.
package struct LogSettings: Equatable {
  /// Messages before this position are gone. Positions in records go on for ever; those that clients see begin anew
  /// with 1 when a log was removed, which `base` takes off.
  var first: UInt64 = 1
  var base: UInt64 = 0
  /// What is kept at most: messages, their age in milliseconds, and their bytes; 0 for no limit.
  var messages: UInt64 = 0
  var age: UInt64 = 0
  var bytes: UInt64 = 0
  var groups: Groups = .absent

  /// Whether consumer groups may need its messages. While they are being restored, it keeps all.
  enum Groups: UInt64 { case absent, present, restoring }

  init() {}

  /// Those of an empty log, whose next message is stored at a position and shown at 1.
  init(startingAt position: UInt64) { (first, base) = (position, position - 1) }

  /// Reads what `encoded` made: a number of 8 bytes per field.
  init(_ value: UnsafeRawBufferPointer) {
    guard value.count >= 40, let base = value.baseAddress else { return }
    func number(_ place: Int) -> UInt64 {
      UInt64(littleEndian: base.loadUnaligned(fromByteOffset: 8 * place, as: UInt64.self))
    }
    (first, self.base, messages, age, bytes) = (number(0), number(1), number(2), number(3), number(4))
    if value.count >= 48 { groups = Groups(rawValue: number(5)) ?? .present }
  }

  func encoded() -> [UInt8] {
    ([first, base, messages, age, bytes] + (groups == .absent ? [] : [groups.rawValue])).flatMap { number in
      withUnsafeBytes(of: number.littleEndian) { Array($0) }
    }
  }

  /// Whether anything but a removal makes messages go.
  var hasLimits: Bool { messages | age | bytes != 0 }

  /// The result of a read that finds nothing, and continues at the log's first message.
  func startPage(_ scratch: inout Scratch) -> OperationResult {
    var page = MessagePage()
    (page.first, page.last, page.next, page.base) = (first - base, first - base - 1, first - base, base)
    let room = scratch.take(MessagePage.headCount)
    page.write(to: room)
    var result = OperationResult(status: .ok)
    result.value = UnsafeRawBufferPointer(start: room, count: MessagePage.headCount)
    return result
  }

  // MARK: JSON

  /// Takes over what the body of `PUT /v1/logs/{log}` says: `{"keep":{"messages":…,"age":…,"bytes":…}}`.
  mutating func read(_ body: UnsafeRawBufferPointer) throws(Problem) {
    try JSONValue.checkSize(ofSettings: body)
    guard let document = try? JSONValue(validating: body), document.kind == .object else { throw .badLogSettings }
    (messages, age, bytes) = (0, 0, 0)
    try document.refuseRepeatedSettings()
    var members = document.members()
    while let member = members.next() {
      guard member.name.isString("keep"), member.value.kind == .object || member.value.isUnsetObject else {
        throw .badLogSettings
      }
      try member.value.refuseRepeatedSettings()
      var limits = member.value.members()
      while let limit = limits.next() { try read(limit) }
    }
  }

  private mutating func read(_ limit: JSONMember) throws(Problem) {
    func positive(_ parser: (UnsafeRawBufferPointer) -> UInt64?) throws(Problem) -> UInt64 {
      if limit.value.kind == .null { return 0 }
      guard let value = limit.value.parse(parser), value > 0 else { throw .badLogSettings }
      return value
    }
    if limit.name.isString("messages") {
      messages = try positive { $0.asInteger.flatMap { UInt64(exactly: $0) } }
    } else if limit.name.isString("age") {
      age = try positive { $0.asDuration }
    } else {
      guard limit.name.isString("bytes") else { throw .badLogSettings }
      bytes = try positive { $0.asSize }
    }
  }

  /// The response to `PUT /v1/logs/{log}`.
  func text(_ name: UnsafeRawBufferPointer) -> [UInt8] {
    var json = JSONWriter()
    json.object {
      $0.add("log", utf8: name.bytes)
      $0.add("keep", json: limitsJSON)
    }
    return json.finish()
  }

  /// The limits that are set, as a JSON object.
  package var limitsJSON: [UInt8] {
    let duration = [UInt8](unsafeUninitializedCapacity: 32) { $1 = Text.writeDuration(age, to: $0.baseAddress!) }
    var json = JSONWriter()
    json.object {
      if messages > 0 { $0.add("messages", messages) }
      if age > 0 { $0.add("age", utf8: duration.span.bytes) }
      if bytes > 0 { $0.add("bytes", bytes) }
    }
    return json.bytes
  }
}

extension KeyRef {
  /// What is known of a log is under this key, and its messages are in this key's partition.
  package static func log(_ name: UnsafeRawBufferPointer) -> KeyRef {
    KeyRef(map: UnsafeRawBufferPointer(start: logMark.utf8Start, count: 1), key: name)
  }

  /// The same, with the hash that it had before.
  static func log(_ name: UnsafeRawBufferPointer, hash: UInt64) -> KeyRef {
    KeyRef(
      map: logMark.utf8Start, mapCount: 1, key: name.baseAddress.unsafelyUnwrapped, keyCount: name.count, hash: hash)
  }

  /// The result of an append is beside the messages: `text` is the log's name, a zero and the idempotency key.
  static func append(_ text: UnsafeRawBufferPointer, to log: KeyRef) -> KeyRef {
    KeyRef(map: UnsafeRawBufferPointer(start: appendMark.utf8Start, count: 1), key: text).placed(beside: log)
  }

  /// This key in the partition of a log.
  func placed(beside log: KeyRef) -> KeyRef {
    let partition = ~UInt64(0) << 54
    return KeyRef(
      map: map, mapCount: mapCount, key: key, keyCount: keyCount, hash: log.hash & partition | hash & ~partition)
  }
}

extension Problem {
  static var badLogSettings: Problem {
    Problem(
      .invalid, #"Expected {"keep":{"messages":1000000,"age":"1h","bytes":"1GiB"}}; each limit is optional."#)
  }
  static var logFull: Problem {
    Problem(
      .outOfMemory,
      """
      The node's memory is full. Set the log's retention (PUT /v1/logs/{log} with keep), delete logs or keys, or \
      raise --memory.
      """,
      isFull: true)
  }
}

extension JSONValue {
  /// Refuses the settings of a map, log or group if parsing them would delay other clients.
  package static func checkSize(ofSettings body: UnsafeRawBufferPointer) throws(Problem) {
    guard body.count <= 64 << 10 else { throw Problem(.tooLarge, "Settings are limited to 64 KiB.") }
  }

  /// Refuses an object that has a member twice, since their order would decide which one counts.
  package func refuseRepeatedSettings() throws(Problem) {
    var names: Set<[UInt8]> = []
    var all = members()
    // An object with more members has an unknown one, which the caller refuses.
    while names.count < 32, let member = all.next() {
      var name: [UInt8] = []
      _ = member.name.string(into: &name)
      guard names.insert(name).inserted else { throw Problem(.invalid, "The settings have a duplicate member.") }
    }
  }
}
