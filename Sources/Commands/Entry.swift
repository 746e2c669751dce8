import ArgumentParser
import KVClientCore
import Wire

/// A key with its value and metadata. The bytes are borrowed for the duration of the call that receives the entry.
struct Entry {
  var map: UnsafeRawBufferPointer
  var key: UnsafeRawBufferPointer
  var value: UnsafeRawBufferPointer
  var contentType: UnsafeRawBufferPointer
  /// Remaining milliseconds. With 0 the key never expires; with nil, its map's setting applies.
  var ttl: UInt64?

  /// The content types of text, JSON and binary values that don't specify one, as in `POST /v1/batch`.
  static var textType: StaticString { "text/plain; charset=utf-8" }
  static var jsonType: StaticString { "application/json" }
  static var binaryType: StaticString { "application/octet-stream" }

  /// Whether a node accepts this content type, which need not have the form `type/subtype`.
  static func isContentType(_ text: some Collection<UInt8>) -> Bool {
    text.count <= ContentType.maximumCount && text.allSatisfy { $0 >= 32 && $0 < 127 }
  }

  static func isMapName(_ name: some Collection<UInt8>) -> Bool {
    func isAlphanumeric(_ byte: UInt8) -> Bool { (byte | 0x20) &- UInt8(ascii: "a") < 26 || byte.isDigit }
    guard let first = name.first, isAlphanumeric(first), name.count <= 200 else { return false }
    return name.allSatisfy { isAlphanumeric($0) || "._-".utf8.contains($0) }
  }

  static var mapNameRule: String { "use up to 200 letters, digits, '.', '_' and '-', starting with a letter or digit" }

  /// Whether the value can be embedded in a line of JSON and be read back unchanged.
  fileprivate var isEmbeddableJSON: Bool {
    guard contentType.isEqual(to: Entry.jsonType), value.offset(of: 10) == nil, value.offset(of: 13) == nil,
      // A batch adds two levels.
      let document = try? JSONValue(validating: value, maximumDepth: JSONScanner.maximumDepth - 2)
    else { return false }
    return document.kind != .string && document.count == value.count
  }
}

/// The path of a map in the HTTP API.
func mapPath(_ name: String) throws -> String {
  guard Entry.isMapName(name.utf8) else { throw ValidationError("Invalid map name \"\(name)\": \(Entry.mapNameRule).") }
  return "/v1/maps/" + name
}

/// Parses the value of `--ttl` as milliseconds.
func parseTimeToLive(_ text: String) throws -> UInt64 {
  guard let milliseconds = Array(text.utf8).withUnsafeBytes({ $0.duration }) else {
    throw ValidationError("--ttl expects a duration such as 500ms, 30s, 5m, 1h or 2d, not \"\(text)\".")
  }
  return milliseconds
}

/// A count with its noun: "1 key", "2 keys".
func counted(_ count: Int, _ noun: String) -> String { "\(count) \(noun)\(count == 1 ? "" : "s")" }

extension HTTPResponse {
  /// Presents the response to a GET as an entry.
  func withEntry(map: String, key: [UInt8], _ use: (Entry) throws -> Void) rethrows {
    let ttl = self["kvd-ttl"].flatMap { Array($0.utf8).withUnsafeBytes { $0.duration } }.map { max(1, $0) }
    let names = Array(map.utf8) + key + (self["content-type"] ?? "\(Entry.binaryType)").utf8
    let (keyStart, keyEnd) = (map.utf8.count, map.utf8.count + key.count)
    try names.withUnsafeBytes { names in
      try body.withUnsafeBytes { value in
        try use(
          Entry(
            map: names.part(0..<keyStart), key: names.part(keyStart..<keyEnd), value: value,
            contentType: names.part(keyEnd..<names.count), ttl: ttl))
      }
    }
  }
}

/// Writes flat JSON objects, one per line.
struct JSONObjectWriter {
  var bytes: [UInt8] = []
  private var isOpen = false

  private mutating func begin(_ name: StaticString) {
    appendJSON(isOpen ? ",\"" : "{\"", to: &bytes)
    appendJSON(name, to: &bytes)
    appendJSON("\":", to: &bytes)
    isOpen = true
  }

  /// Adds a string, or nothing for nil.
  mutating func add(_ name: StaticString, _ text: String?) {
    guard var text else { return }
    text.withUTF8 { add(name, utf8: UnsafeRawBufferPointer($0)) }
  }

  mutating func add(_ name: StaticString, utf8 text: UnsafeRawBufferPointer) {
    begin(name)
    appendJSONString(text, to: &bytes)
  }

  /// Adds a value that is already JSON.
  mutating func add(_ name: StaticString, json: some Sequence<UInt8>) {
    begin(name)
    bytes.append(contentsOf: json)
  }

  /// Adds a value that is not text, in base64.
  mutating func add(binaryValue value: UnsafeRawBufferPointer) {
    begin("value")
    bytes.append(UInt8(ascii: "\""))
    Base64.append(value, to: &bytes)
    appendJSON("\",\"base64\":true", to: &bytes)
  }

  /// Adds the members of an entry. The content type is omitted where the form of the value implies it.
  mutating func add(_ entry: Entry, includingMap: Bool = true) {
    if includingMap { add("map", utf8: entry.map) }
    add("key", utf8: entry.key)
    var impliedType = Entry.textType
    if entry.isEmbeddableJSON {
      add("value", json: entry.value)
      impliedType = Entry.jsonType
    } else if entry.value.isUTF8 {
      add("value", utf8: entry.value)
    } else {
      add(binaryValue: entry.value)
      impliedType = Entry.binaryType
    }
    add(ttl: entry.ttl)
    if !entry.contentType.isEqual(to: impliedType) { add("type", utf8: entry.contentType) }
  }

  /// Adds a time to live in milliseconds, or nothing for nil.
  mutating func add(ttl: UInt64?) {
    guard let ttl else { return }
    begin("ttl")
    bytes.append(UInt8(ascii: "\""))
    appendJSONInteger(ttl, to: &bytes)
    appendJSON("ms\"", to: &bytes)
  }

  /// Closes the object, which must have a member. The next member starts a new one.
  mutating func endLine() {
    appendJSON("}\n", to: &bytes)
    isOpen = false
  }

  /// Closes the object and returns everything written.
  mutating func line() -> [UInt8] {
    endLine()
    return bytes
  }
}

extension JSONObjectWriter {
  /// Adds the value of an entry to an operation of a batch. Returns false if batches cannot express its content type.
  mutating func addBatchValue(of entry: Entry) -> Bool {
    if entry.isEmbeddableJSON {
      add("value", json: entry.value)
    } else if entry.contentType.isEqual(to: Entry.textType), entry.value.isUTF8 {
      add("value", utf8: entry.value)
    } else if entry.contentType.isEqual(to: Entry.binaryType) {
      add(binaryValue: entry.value)
    } else {
      return false
    }
    return true
  }
}
