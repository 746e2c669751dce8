import Wire

/// The meaning of JSON objects that don't have the fields of `kvd export`.
enum JSONRows: Equatable {
  /// Entries of `consul kv export`, whose values are in base64.
  case consul
  /// Entries of `etcdctl get -w json`, whose keys and values are in base64.
  case etcd
  /// Any objects, each stored unchanged under the value of one member.
  case table(keyName: String)

  private static let consulFields: [StaticString] = ["key", "value", "flags"]
  private static let etcdFields: [StaticString] = [
    "key", "value", "create_revision", "mod_revision", "version", "lease",
  ]

  /// Recognizes an entry of Consul or etcd by its members.
  init?(detecting object: JSONValue) {
    guard object["key"] != nil else { return nil }
    if object["flags"]?.kind == .number, object["value"] != nil {
      self = .consul
    } else if object["mod_revision"] != nil {
      self = .etcd
    } else {
      return nil
    }
  }

  static func object(_ text: UnsafeRawBufferPointer) throws(RowError) -> JSONValue {
    let object: JSONValue
    do { object = try JSONValue(validating: text) } catch {
      throw RowError("invalid JSON at byte \(error.offset + 1). \(error.reason.sentence)")
    }
    guard object.kind == .object else { throw RowError("expected a JSON object.") }
    return object
  }

  func add(_ object: JSONValue, line: Int, to importer: Importer) throws {
    if case .table(let name) = self {
      let key = try object[name].flatMap { $0.kind == .number ? [UInt8]($0.bytes) : nil } ?? Self.string(name, object)
      guard !key.isEmpty else { throw RowError("the field \"\(name)\" is missing or empty.") }
      return try key.withUnsafeBytes { try importer.add(Row(key: $0, value: object.bytes, isJSON: true), line: line) }
    }
    guard self == .etcd || object["value"] != nil else { throw RowError("the field \"value\" is missing.") }
    warnOfMetadata(object, line: line, importer)
    var key = try Self.string("key", object)
    if self == .etcd { key = try Self.decode(key, "key") }
    let encoded = try Self.string("value", object)
    let isText = try Self.decode(encoded, "value").withUnsafeBytes { $0.isUTF8 }
    let type = UnsafeRawBufferPointer(literal: isText ? Entry.textType : Entry.binaryType)
    try key.withUnsafeBytes { key in
      guard key.isUTF8 else { throw RowError("the key \(key.quoted) is not UTF-8.") }
      try encoded.withUnsafeBytes { value in
        try importer.add(Row(key: key, value: value, type: type, base64: .init(literal: "true")), line: line)
      }
    }
  }

  private func warnOfMetadata(_ object: JSONValue, line: Int, _ importer: Importer) {
    func isSet(_ name: String) -> Bool { object[name].map { $0.integer != 0 } ?? false }
    if self == .consul, isSet("flags") { importer.warnOnce(line: line, "Consul's flags are not imported.") }
    if object["value"] != nil { importer.hasSeenValue = true }
    if self == .etcd, !importer.hasSeenValue {
      importer.warnOnce(line: line, "an entry has no value, so it is stored empty. Was the dump made with --keys-only?")
    }
    if self == .etcd, isSet("lease") { importer.warnOnce(line: line, "etcd's leases are not imported.") }
    let known = self == .consul ? Self.consulFields : Self.etcdFields
    var members = object.members()
    while let name = members.next()?.name {
      guard !known.contains(where: { name.isString($0) }) else { continue }
      let quoted = name.bytes.part(1..<name.count - 1).quoted
      return importer.warnOnce(line: line, "ignoring unknown fields, such as", example: quoted)
    }
  }

  /// Empty if the member is missing or null: etcd omits empty values.
  private static func string(_ name: String, _ object: JSONValue) throws(RowError) -> [UInt8] {
    var bytes: [UInt8] = []
    guard let member = object[name], member.kind != .null else { return [] }
    guard member.string(into: &bytes) else { throw RowError("the field \"\(name)\" must be a string.") }
    return bytes
  }

  private static func decode(_ text: [UInt8], _ name: String) throws(RowError) -> [UInt8] {
    guard !text.isEmpty else { return [] }
    var bytes = text
    guard let count = Base64.decode(&bytes, text.count) else { throw RowError("the \(name) is not valid base64.") }
    bytes.removeLast(bytes.count - count)
    return bytes
  }
}
