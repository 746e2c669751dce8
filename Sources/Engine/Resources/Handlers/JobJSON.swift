import Wire

// Jobs and their results as workers exchange them over HTTP.
extension JobPage {
  /// The page's job.
  var json: [UInt8] {
    let (sent, current) = (sent!, current)
    let (type, key) = (sent.map, sent.key)
    let isText = [sent, current].allSatisfy { record in record.map(\.value).map { $0.bytes.isUTF8 } ?? true }
    var json = JSONWriter()
    json.object {
      $0.add("ticket", ticket!)
      $0.add("type", utf8: type.bytes)
      $0.add("key", utf8: key.bytes)
      $0.add("body", removes ? nil : sent, isText: isText)
      $0.add("value", current, isText: isText)
      if removes { $0.add("removes", true) }
      if !isText { $0.add("base64", true) }
    }
    return json.finish()
  }
}

extension JSONWriter {
  /// A record's value: JSON as it is, other text as a string, and Base64 if any value of the job isn't text.
  fileprivate mutating func add(_ name: String, _ record: RecordView?, isText: Bool) {
    guard let record else { return add(name, nil) }
    let value = record.value
    guard isText else { return add(name, base64: value.bytes) }
    var text: [UInt8] = []
    _ = LogPage.append(record, to: &text)
    add(name, json: text)
  }
}

extension JobAnswer {
  /// Makes an answer of `{"value":…,"reply":…}`.
  static func bytes(fromJSON text: UnsafeRawBufferPointer, _ scratch: inout Scratch) throws(Problem) -> [UInt8] {
    guard let document = try? JSONValue(validating: text), document.kind == .object else { throw .badDone }
    var (value, reply): (JSONValue?, JSONValue?)
    var (status, timeToLive, isBase64) = (UInt16(200), UInt64(0), false)
    let options: [StaticString] = ["status", "ttl", "base64"]
    var members = document.members()
    while let member = members.next() {
      if member.name.isString("value") {
        value = member.value
      } else if member.name.isString("reply") {
        reply = member.value
      } else if member.name.isString("status"), let number = member.value.wholeNumber {
        status = UInt16(clamping: number)
      } else if member.name.isString("ttl"), let time = member.value.parse(\.asDuration), time > 0 {
        timeToLive = time
      } else if member.name.isString("base64"), let flag = member.value.boolean {
        isBase64 = flag
      } else if member.value.kind != .null || !options.contains(where: member.name.isString) {
        throw .badDone
      }
    }
    guard status != 0, JobAnswer.isPermitted(status) else { throw .badJobStatus }
    if status >= 400, value?.kind == .null { value = nil }
    guard status < 400 || value == nil else {
      throw Problem(.invalid, "A job that fails can't change the key. Omit value.")
    }
    let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
    var parts = (Operation(kind: .put, key: KeyRef(nothing)), Operation(kind: .put, key: KeyRef(nothing)))
    if let reply { try parts.0.setBody(reply, isBase64: isBase64, scratch: &scratch) }
    let isRemoval = value?.kind == .null
    if let value, !isRemoval { try parts.1.setBody(value, isBase64: isBase64, scratch: &scratch) }
    return JobAnswer.bytes(
      status: status, reply: parts.0.body, parts.0.contentType,
      change: value == nil ? .none : isRemoval ? .removal : .value, value: parts.1.body, parts.1.contentType,
      timeToLive: timeToLive)
  }
}
