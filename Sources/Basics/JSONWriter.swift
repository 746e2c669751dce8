import ServerWire
import Wire

/// Writes JSON member by member and keeps track of the commas. It allocates, so the hot paths (log pages,
/// watch events and the response to an append) write their fixed formats directly.
package struct JSONWriter {
  /// The text written so far.
  package private(set) var bytes: [UInt8] = []
  private var needsComma = false

  package init() {}

  private mutating func begin(_ name: String?) {
    if needsComma { bytes.append(UInt8(ascii: ",")) }
    needsComma = true
    guard let name else { return }
    appendJSONString(name, to: &bytes)
    bytes.append(UInt8(ascii: ":"))
  }

  private mutating func nest(_ open: UInt8, _ close: UInt8, _ body: (inout JSONWriter) -> Void) {
    bytes.append(open)
    needsComma = false
    body(&self)
    bytes.append(close)
    needsComma = true
  }

  /// An object: the whole text, an element (without a name), or a member.
  package mutating func object(_ name: String? = nil, _ body: (inout JSONWriter) -> Void) {
    begin(name)
    nest(UInt8(ascii: "{"), UInt8(ascii: "}"), body)
  }

  /// An array.
  package mutating func array(_ name: String? = nil, _ body: (inout JSONWriter) -> Void) {
    begin(name)
    nest(UInt8(ascii: "["), UInt8(ascii: "]"), body)
  }

  /// A text, or null.
  package mutating func add(_ name: String? = nil, _ value: String?) {
    begin(name)
    if let value { appendJSONString(value, to: &bytes) } else { appendJSON("null", to: &bytes) }
  }

  /// A whole number.
  package mutating func add(_ name: String? = nil, _ value: some BinaryInteger) {
    begin(name)
    appendJSONInteger(UInt64(value), to: &bytes)
  }

  /// A string, from UTF-8.
  package mutating func add(_ name: String? = nil, utf8: RawSpan) {
    begin(name)
    utf8.withUnsafeBytes { Wire.appendJSONString($0, to: &bytes) }
  }

  /// A revision, as `partition-epoch-offset`.
  package mutating func add(_ name: String? = nil, _ revision: Revision) {
    begin(name)
    bytes.append(UInt8(ascii: "\""))
    appendRevision(revision, to: &bytes)
    bytes.append(UInt8(ascii: "\""))
  }

  /// Text that is already JSON.
  package mutating func add(_ name: String? = nil, json: some Sequence<UInt8>) {
    begin(name)
    bytes.append(contentsOf: json)
  }

  /// A string with the bytes in Base64.
  package mutating func add(_ name: String? = nil, base64 value: RawSpan) {
    begin(name)
    bytes.append(UInt8(ascii: "\""))
    value.withUnsafeBytes { Base64.append($0, to: &bytes) }
    bytes.append(UInt8(ascii: "\""))
  }

  /// The member `value` for a stored value. One that is not UTF-8 is encoded, and followed by `"base64":true`.
  package mutating func add(storedValue value: RawSpan) {
    guard !value.isUTF8 else { return add("value", utf8: value) }
    add("value", base64: value)
    add("base64", true)
  }

  /// True or false.
  package mutating func add(_ name: String? = nil, _ value: Bool) {
    begin(name)
    appendJSON(value ? "true" : "false", to: &bytes)
  }

  /// The text as a line.
  package mutating func finish() -> [UInt8] {
    bytes.append(UInt8(ascii: "\n"))
    return bytes
  }
}

/// Appends a Swift string as a JSON string.
func appendJSONString(_ string: String, to text: inout [UInt8]) {
  var string = string
  string.withUTF8 { Wire.appendJSONString(UnsafeRawBufferPointer($0), to: &text) }
}

/// Appends a revision as `partition-epoch-offset`.
package func appendRevision(_ revision: Revision, to text: inout [UInt8]) {
  withUnsafeTemporaryAllocation(of: UInt8.self, capacity: Text.maximumRevision) { buffer in
    let count = Text.writeRevision(revision, to: buffer.baseAddress!)
    text.append(contentsOf: buffer[..<count])
  }
}
