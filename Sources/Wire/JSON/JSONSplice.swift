/// One change of a document: `insertion` replaces the bytes `cut`, and all other bytes stay.
struct JSONSplice {
  /// Bytes of the document, by offset.
  private(set) var cut = 0..<0
  /// What comes in their place.
  private(set) var insertion: [UInt8] = []

  /// The change that replaces the selected value, or adds it together with the missing containers around it.
  ///
  /// - Throws: `.conflict`.
  init(set selection: JSONSelection, to value: JSONValue) throws(JSONEditError) {
    let pointer: JSONPointer = selection.pointer
    let location: JSONLocation = selection.location
    switch location.outcome {
    case .found:
      cut = location.value
      insertion.append(contentsOf: value.bytes)
    case .noMember, .pastEnd:
      let token = pointer.token(at: location.token)
      cut = location.insertion..<location.insertion
      if location.needsComma { insertion.append(0x2C) }
      if location.outcome == .noMember { appendName(token) }
      appendNested(value, pointer, token.end)
    case .beyondEnd: throw JSONEditError(.conflict(.beyondEnd))
    case .notAnIndex: throw JSONEditError(.conflict(.notAnIndex))
    case .scalar: throw JSONEditError(.conflict(.scalar))
    }
  }

  /// The change that sets a member or inserts an element, in a container that must exist (RFC 6902 §4.1).
  ///
  /// - Throws: `.missing` or `.conflict`.
  init(add value: JSONValue, at selection: JSONSelection) throws(JSONEditError) {
    try self.init(set: selection, to: value)
    let location: JSONLocation = selection.location
    if location.outcome != .found {
      if selection.pointer.token(at: location.token).end < selection.pointer.count { throw JSONEditError(.missing) }
    } else if selection.pointer.count > 0, location.entry == location.value.lowerBound {
      cut = location.entry..<location.entry
      insertion.append(0x2C)
    }
  }

  /// The document that consists of `value` at `pointer` and the containers around it, as an insertion.
  init(creating value: JSONValue, at pointer: JSONPointer) {
    appendNested(value, pointer, 0)
  }

  /// The change that removes the selected value, with one comma: the one after it, or for a last entry the one before
  /// it. All other white space stays. Of several members with the same name it removes the last one.
  ///
  /// - Throws: `.missing`, or `.conflict(.wholeDocument)`.
  init(remove selection: JSONSelection) throws(JSONEditError) {
    guard selection.pointer.count > 0 else { throw JSONEditError(.conflict(.wholeDocument)) }
    let location: JSONLocation = selection.location
    guard location.outcome == .found else { throw JSONEditError(.missing) }
    if location.commaAfter >= 0 {
      cut = location.entry..<location.commaAfter &+ 1
    } else if location.commaBefore >= 0 {
      cut = location.commaBefore..<location.value.upperBound
    } else {
      cut = location.entry..<location.value.upperBound
    }
  }

  private mutating func appendName(_ token: JSONPointerToken) {
    token.appendName(to: &insertion)
    insertion.append(0x3A)
  }

  /// Appends `value` inside the containers that the rest of `pointer` from `position` asks for: an array for the token
  /// `-`, an object for every other one.
  private mutating func appendNested(_ value: JSONValue, _ pointer: JSONPointer, _ position: Int) {
    var closing: [UInt8] = []
    var position = position
    while position < pointer.count {
      let token = pointer.token(at: position)
      insertion.append(token.isPastEnd ? 0x5B : 0x7B)
      closing.append(token.isPastEnd ? 0x5D : 0x7D)
      if !token.isPastEnd { appendName(token) }
      position = token.end
    }
    insertion.append(contentsOf: value.bytes)
    insertion.append(contentsOf: closing.reversed())
  }
}
