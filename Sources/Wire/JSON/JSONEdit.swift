/// Edits of a JSON document by JSON Pointer (RFC 6901): bytes in, bytes out.
///
/// An edit changes only the bytes of the value that the pointer names. All others stay as they are. It is atomic: it
/// appends the whole edited document to its output, or throws and leaves the output unchanged. To read, use
/// `JSONSelection`.
package enum JSONEdit {
  /// Sets the value that `pointer` names.
  ///
  /// A member or element that is there is replaced. A member that isn't is added as the last one, the element `-` or
  /// the one with the array's length as index too. Containers that are missing on the way are created: an array with
  /// one element for the token `-`, an object for every other token, `0` included.
  ///
  /// - Parameters:
  ///   - pointer: where; the empty pointer names the whole document.
  ///   - document: the text to edit; nil where there is none yet, which creates one.
  ///   - value: a JSON text; its white space at both ends is dropped, the rest goes in as it is.
  ///   - output: gets the edited document appended.
  /// - Throws: `.document`, `.request`, `.conflict`, `.limit(.depth)` or `.limit(.result)`.
  package static func set(
    _ pointer: JSONPointer, in document: UnsafeRawBufferPointer?, to value: UnsafeRawBufferPointer,
    limits: JSONLimits = JSONLimits(), into output: inout [UInt8]
  ) throws(JSONEditError) {
    let value = try requestValue(value, limits)
    guard let document else {
      try limits.checkDepth(value.depth, at: pointer)
      let splice: JSONSplice = JSONSplice(creating: value, at: pointer)
      return try append(splice, UnsafeRawBufferPointer(start: nil, count: 0), limits, to: &output)
    }
    try set(JSONSelection(pointer, in: document, limits: limits), to: value, limits: limits, into: &output)
  }

  /// Sets a value that was already selected, without scanning the document again.
  ///
  /// - Throws: `.conflict`, `.limit(.depth)` or `.limit(.result)`.
  package static func set(
    _ selection: JSONSelection, to value: JSONValue, limits: JSONLimits = JSONLimits(), into output: inout [UInt8]
  ) throws(JSONEditError) {
    try limits.checkDepth(value.depth, at: selection.pointer)
    try append(JSONSplice(set: selection, to: value), selection.document, limits, to: &output)
  }

  /// Removes the value that `pointer` names, with one comma: the one after it, or for a last entry the one before it.
  ///
  /// Where an object has several members of that name all are removed, so that nothing is there afterwards.
  ///
  /// - Throws: `.document`, `.missing`, or `.conflict(.wholeDocument)` for the empty pointer.
  package static func remove(
    _ pointer: JSONPointer, from document: UnsafeRawBufferPointer,
    limits: JSONLimits = JSONLimits(), into output: inout [UInt8]
  ) throws(JSONEditError) {
    try remove(JSONSelection(pointer, in: document, limits: limits), limits, into: &output)
  }

  /// Removes a value that was already selected.
  static func remove(_ selection: JSONSelection, _ limits: JSONLimits, into output: inout [UInt8]) throws(JSONEditError)
  {
    let document: UnsafeRawBufferPointer = selection.document
    let splice: JSONSplice = try JSONSplice(remove: selection)
    if selection.location.matches == 1 { return try append(splice, document, limits, to: &output) }
    removeDuplicates(selection, into: &output)
  }

  /// Removes all members that the pointer names, with the same result as splices from the last one to the first.
  private static func removeDuplicates(_ selection: JSONSelection, into output: inout [UInt8]) {
    let (document, location): (UnsafeRawBufferPointer, JSONLocation) = (selection.document, selection.location)
    let token: JSONPointerToken = selection.pointer.token(at: location.token)
    let text: UnsafePointer<UInt8> = selection.value!.text
    func copy(_ range: Range<Int>) { output.append(contentsOf: UnsafeRawBufferPointer(rebasing: document[range])) }
    func comma(after member: JSONMember) -> Int { JSONText.skipSpace(text, member.value.end, document.count) }
    // A member that has no other name after it is removed as a last entry.
    let end: Int = location.commaAfter >= 0 ? document.count : location.lastOtherComma
    var members: JSONMembers = JSONValue(text, location.container, document.count).members()
    var (copied, remaining): (Int, Int) = (0, location.matches)
    output.reserveCapacity(output.count + document.count)
    while remaining > 0, let member: JSONMember = members.next() {
      guard token.names(member.name) else { continue }
      remaining -= 1
      if member.name.start < end {
        copy(copied..<member.name.start)
        copied = comma(after: member) + 1
      } else {
        let before: Int = end < 0 && copied == 0 ? member.name.start : max(end, copied)
        copy(copied..<before)
        if remaining > 0 { copy(member.value.end..<comma(after: member)) }
        copied = member.value.end
      }
    }
    copy(copied..<document.count)
  }

  /// A new value or a JSON Patch, or the error that names the request.
  static func requestValue(
    _ bytes: UnsafeRawBufferPointer, _ limits: JSONLimits
  ) throws(JSONEditError) -> JSONValue {
    do { return try JSONValue(validating: bytes, maximumDepth: limits.depth) } catch {
      throw JSONEditError(.request(error))
    }
  }

  /// Appends `document` as changed by `splice`.
  static func append(
    _ splice: JSONSplice, _ document: UnsafeRawBufferPointer, _ limits: JSONLimits, to output: inout [UInt8]
  ) throws(JSONEditError) {
    let count = document.count &- splice.cut.count &+ splice.insertion.count
    try limits.checkSize(count, oldSize: document.count)
    output.reserveCapacity(output.count + count)
    output.append(contentsOf: UnsafeRawBufferPointer(rebasing: document[..<splice.cut.lowerBound]))
    output.append(contentsOf: splice.insertion)
    output.append(contentsOf: UnsafeRawBufferPointer(rebasing: document[splice.cut.upperBound...]))
  }
}
