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
    guard let text = scratch.string(value) else { throw Problem(.invalid, "A value contains an unpaired surrogate.") }
    guard isBase64 else {
      (body, contentType) = (text, RecordContentType(code: ContentType.plainText))
      return
    }
    let buffer = UnsafeMutableRawPointer(mutating: scratch.copy(text).baseAddress!).assumingMemoryBound(to: UInt8.self)
    guard let count = Base64.decode(buffer, text.count) else {
      throw Problem(.invalid, "A value is not base64 (RFC 4648).")
    }
    body = UnsafeRawBufferPointer(start: buffer, count: count)
  }
}
