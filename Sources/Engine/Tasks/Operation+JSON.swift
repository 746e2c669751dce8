import Basics
import Wire

extension Operation {
  /// A string is stored as its text, or as the bytes of its base64; any other value as its JSON.
  package mutating func setBody(_ value: JSONValue, isBase64: Bool, scratch: inout Scratch) throws(Problem) {
    guard value.kind == .string else {
      body = value.bytes
      contentType = RecordContentType(code: ContentType.json)
      return
    }
    let buffer = scratch.take(max(1, value.count)).assumingMemoryBound(to: UInt8.self)
    guard var count = value.string(to: buffer) else {
      throw Problem(.invalid, "A value contains an unpaired surrogate.")
    }
    if isBase64 {
      guard let decoded = Base64.decode(buffer, count) else {
        throw Problem(.invalid, "A value is not base64 (RFC 4648).")
      }
      count = decoded
    } else {
      contentType = RecordContentType(code: ContentType.plainText)
    }
    body = UnsafeRawBufferPointer(start: buffer, count: count)
  }
}
