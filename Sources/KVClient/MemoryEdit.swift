import KVClientCore
import Wire

/// An increment or a JSON operation on one value of the in-memory node.
struct MemoryEdit {
  /// The error response of an edit.
  struct Failure: Error {
    let answer: ClientAnswer
  }

  let view: OperationView
  /// The stored value; nil if the key has none.
  let old: [UInt8]?

  /// Returns the new value, its content type if the key is new, and the body of the response.
  func apply() throws(Failure) -> (value: [UInt8], contentType: UInt8, response: [UInt8]) {
    guard view.operation == .increment else {
      return (try edit(view.operation, [UInt8](view.record.value)), ContentType.json, [])
    }
    guard view.pointer?.isEmpty == false else {
      let sum = try sum(old)
      return (sum, ContentType.plainText, sum)
    }
    var number: [UInt8]?
    do throws(Failure) { number = try part() } catch { if error.answer.status != 404 { throw error } }
    let sum = try sum(number)
    return (try edit(.pointerSet, sum), ContentType.json, sum)
  }

  /// Returns the part of the value at the operation's JSON Pointer.
  func part() throws(Failure) -> [UInt8] {
    guard let document = try document() else { throw Failure(answer: .notFound) }
    let pointer: JSONPointer
    do { pointer = try JSONPointer(view.pointer!) } catch { throw failure(error, .pointerGet) }
    let answer = document.withUnsafeBytes { document in
      guard let selection = try? JSONSelection(pointer, in: document) else {
        return ClientAnswer(error: 409, "The stored value is not JSON.")
      }
      return selection.value.map { ClientAnswer(status: 200, bytes: [UInt8]($0.bytes)) }
        ?? ClientAnswer(error: 404, "The JSON value has nothing at this pointer.")
    }
    guard !answer.isFailure else { throw Failure(answer: answer) }
    return answer.bytes
  }

  /// Adds the operation's amount to a decimal number. A missing number counts as 0.
  private func sum(_ text: [UInt8]?) throws(Failure) -> [UInt8] {
    let delta = Int64(littleEndian: view.record.value.loadUnaligned(as: Int64.self))
    let digits = text ?? [UInt8(ascii: "0")]
    guard !digits.isEmpty, let number = Text.parseSigned(digits, digits.count) else {
      throw Failure(answer: ClientAnswer(error: 409, "The stored value is not a decimal 64-bit integer."))
    }
    let (sum, overflows) = number.addingReportingOverflow(delta)
    guard !overflows, view.bounds?.permit(sum, by: delta) != false else {
      throw Failure(answer: ClientAnswer(error: 409, "The counter would exceed its bounds; it was not changed."))
    }
    return Array("\(sum)".utf8)
  }

  /// The stored value as UTF-8 without a byte order mark.
  private func document() throws(Failure) -> [UInt8]? {
    guard let old else { return nil }
    guard old.count <= MemoryLimits.editedValue else { throw Failure(answer: MemoryLimits.tooLarge("The value")) }
    return old.withUnsafeBytes { text in
      let encoding = JSONEncoding(of: text)
      return encoding.part(of: text).map { [UInt8]($0) } ?? encoding.decode(text)
    }
  }

  /// Returns the edited value, in the encoding of the stored one.
  private func edit(_ operation: FrameOperation, _ body: [UInt8]) throws(Failure) -> [UInt8] {
    let document = try document()
    if document == nil, operation == .pointerRemove || operation == .jsonPatch { throw Failure(answer: .notFound) }
    var output: [UInt8] = []
    let error = body.withUnsafeBytes { body in
      (document ?? []).withUnsafeBytes { text -> JSONEditError? in
        let current = document == nil ? nil : text
        do throws(JSONEditError) {
          switch operation {
          case .pointerSet: try JSONEdit.set(JSONPointer(view.pointer!), in: current, to: body, into: &output)
          case .pointerRemove: try JSONEdit.remove(JSONPointer(view.pointer!), from: text, into: &output)
          case .mergePatch: try JSONMergePatch.apply(body, to: current, into: &output)
          default: try JSONPatch.apply(body, to: text, into: &output)
          }
          return nil
        } catch {
          return error
        }
      }
    }
    if let error { throw failure(error, operation) }
    guard let encoding = old?.withUnsafeBytes({ JSONEncoding(of: $0) }), !encoding.isPlain else { return output }
    output = encoding.encode(output)
    guard output.count <= MemoryLimits.editedValue else { throw Failure(answer: MemoryLimits.tooLarge("The result")) }
    return output
  }

  private func failure(_ error: JSONEditError, _ operation: FrameOperation) -> Failure {
    let status =
      switch error.cause {
      case .request, .malformed: 400
      case .missing: operation == .jsonPatch ? 409 : 404
      case .document, .conflict, .testFailed: 409
      case .limit: 413
      }
    return Failure(answer: ClientAnswer(error: status, error.sentence))
  }
}
