import Wire

/// Writes messages and values into JSON documents.
package enum MessageJSON {
  /// Appends the time, type and value of a message, and closes its object.
  ///
  /// - Parameter isExact: whether malformed JSON is in Base64. Pages of logs show it like a JSON string, as released.
  package static func appendMembers(of message: RecordView, isExact: Bool = false, to text: inout [UInt8]) {
    appendJSON(",\"time\":", to: &text)
    appendJSONInteger(message.time, to: &text)
    if message.contentTypeCode != 0 {
      appendJSON(",\"type\":", to: &text)
      appendType(message, to: &text)
    }
    appendJSON(",\"value\":", to: &text)
    if isExact, message.contentTypeCode == ContentType.json, (try? JSONValue(validating: message.value)) == nil {
      appendJSON("\"", to: &text)
      Base64.append(message.value, to: &text)
      return appendJSON("\",\"base64\":true}", to: &text)
    }
    appendJSON(append(message, to: &text) ? ",\"base64\":true}" : "}", to: &text)
  }

  /// Whether a value is UTF-8.
  package static func isText(_ value: UnsafeRawBufferPointer) -> Bool {
    value.isEmpty || Text.isUTF8(value.baseAddress!.assumingMemoryBound(to: UInt8.self), value.count)
  }

  /// Appends the content type as a string.
  package static func appendType(_ message: RecordView, to text: inout [UInt8]) {
    let type = message.contentType
    if let literal = type.literal {
      return Wire.appendJSONString(UnsafeRawBufferPointer(start: literal, count: Int(type.literalCount)), to: &text)
    }
    let name = ContentType.spelling(of: type.code)
    Wire.appendJSONString(UnsafeRawBufferPointer(start: name.utf8Start, count: name.utf8CodeUnitCount), to: &text)
  }

  /// Appends a value as JSON: what it is if that is JSON, else a string. Whether that is in Base64.
  package static func append(_ message: RecordView, to text: inout [UInt8]) -> Bool {
    let value = message.value
    if message.contentType.code == ContentType.json, (try? JSONValue(validating: value)) != nil {
      text.append(contentsOf: value)
      return false
    }
    guard !isText(value) else {
      Wire.appendJSONString(value, to: &text)
      return false
    }
    text.append(UInt8(ascii: "\""))
    Base64.append(value, to: &text)
    text.append(UInt8(ascii: "\""))
    return true
  }
}
