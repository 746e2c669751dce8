/// A hash table of the member names of one wide object. It is filled once the object has been searched several times.
final class JSONNameTable {
  /// Objects with up to this many members have no table.
  fileprivate static var narrowObject: Int { 8 }

  /// The linear searches that are left. Together they cost about as much as filling the table.
  fileprivate var linearSearches: Int = 4
  /// The position of the last member of each name.
  fileprivate var last: [Name: Int32] = [:]

  fileprivate func fill(from object: JSONIndexedValue) {
    guard self.last.isEmpty else { return }
    var last: [Name: Int32] = Dictionary(minimumCapacity: object.childCount)
    for position in 0..<object.childCount { last[Name(string: object[position].name)] = Int32(position) }
    self.last = last
    linearSearches = 0
  }
}

/// A JSON string that is compared by its characters, however they are escaped.
private struct Name: Hashable {
  let string: JSONValue

  static func == (a: Name, b: Name) -> Bool { JSONValue.compareStrings(a.string, b.string) == 0 }

  func hash(into hasher: inout Hasher) {
    if let bytes: UnsafeRawBufferPointer = string.unescapedString { return hasher.combine(bytes: bytes) }
    var decoder: JSONStringBytes = JSONStringBytes(string.text, string.start + 1, string.end - 1)
    var bytes: [UInt8] = []
    while case let byte = decoder.next(), byte >= 0 { bytes.append(UInt8(byte)) }
    bytes.withUnsafeBytes { hasher.combine(bytes: $0) }
  }
}

// Searches in objects, in amortized constant time.
extension JSONIndexedValue {
  /// The position of the last member called `name`.
  func lastMember(named name: JSONValue) -> Int? {
    guard let table: JSONNameTable = tableForSearch() else { return search(name) }
    return table.last[Name(string: name)].map { Int($0) }
  }

  /// Whether a later member has the same name as the member at `position`, and so overrides it.
  func isOverridden(_ position: Int) -> Bool { lastMember(named: self[position].name) != position }

  private func search(_ name: JSONValue) -> Int? {
    (0..<childCount).last { JSONValue.compareStrings(self[$0].name, name) == 0 }
  }

  private func table() -> JSONNameTable? {
    guard childCount > JSONNameTable.narrowObject else { return nil }
    if let table: JSONNameTable = index.nameTables[span.valueStart] { return table }
    let table: JSONNameTable = JSONNameTable()
    index.nameTables[span.valueStart] = table
    return table
  }

  /// The filled table, or nil if this search should be linear.
  private func tableForSearch() -> JSONNameTable? {
    guard let table: JSONNameTable = table() else { return nil }
    guard table.linearSearches == 0 else {
      table.linearSearches -= 1
      return nil
    }
    table.fill(from: self)
    return table
  }
}
