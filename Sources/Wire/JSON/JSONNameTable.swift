/// A hash table of the member names of one wide object. It is filled once the object has been searched several times.
final class JSONNameTable {
  /// Objects with up to this many members have no table.
  fileprivate static var narrowObject: Int { 8 }

  /// The linear searches that are left. Together they cost about as much as filling the table.
  fileprivate var linearSearches: Int = 4
  /// The position of the last member of each name.
  fileprivate var last: [Name: Int32] = [:]
  /// For each member, the position of the previous member of the same name, or -1.
  fileprivate var previous: [Int32] = []

  fileprivate func fill(from object: JSONIndexedValue) {
    guard previous.isEmpty else { return }
    var last: [Name: Int32] = Dictionary(minimumCapacity: object.childCount)
    previous = (0..<object.childCount).map { last.updateValue(Int32($0), forKey: Name(string: object[$0].name)) ?? -1 }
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
    guard let table: JSONNameTable = tableForSearch() else { return search(name, before: childCount) }
    return table.last[Name(string: name)].map { Int($0) }
  }

  /// The position of the nearest earlier member with the same name as the member at `position`.
  func duplicate(before position: Int) -> Int? {
    guard let table: JSONNameTable = tableForSearch() else { return search(self[position].name, before: position) }
    return table.previous[position] < 0 ? nil : Int(table.previous[position])
  }

  /// Whether a later member has the same name as the member at `position`, and so overrides it.
  func isOverridden(_ position: Int) -> Bool { lastMember(named: self[position].name) != position }

  /// The number of distinct member names.
  var nameCount: Int {
    guard let table: JSONNameTable = table() else { return (0..<childCount).count { !isOverridden($0) } }
    table.fill(from: self)
    return table.last.count
  }

  private func search(_ name: JSONValue, before end: Int) -> Int? {
    (0..<end).last { JSONValue.compareStrings(self[$0].name, name) == 0 }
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
