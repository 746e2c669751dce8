import Basics
import Wire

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

extension Operation {
  /// Sends the result of a job to the owner that issued its ticket, which knows the key.
  package init(finishing ticket: Revision, map: [UInt8], _ answer: [UInt8], _ scratch: inout Scratch) {
    let key = KeyRef.listing(scratch.copy(map), scratch.copy([UInt8(ascii: "/")]), ticket.partition)
    self.init(kind: .finishJob, key: key)
    hasOptions = true
    (options.hasMinRevision, options.minRevision) = (true, ticket)
    body = scratch.copy(answer)
  }
}
