import Basics
import Wire

/// The body of `POST /messages`: `{"data":…,"meta":{"concern":3}}`.
struct MessageEnvelope {
  let data: UnsafeRawBufferPointer
  let concern: WriteConcern?

  /// Other members are ignored, since the clients of such logs send their own.
  init(_ text: UnsafeRawBufferPointer) throws(Problem) {
    guard let document = try? JSONValue(validating: text), document.kind == .object else { throw .badEnvelope }
    var data: JSONValue?
    var concern: WriteConcern?
    var members = document.members()
    while let member = members.next() {
      if member.name.isString("data") { data = member.value }
      if member.name.isString("concern"), member.value.kind != .null { throw .badEnvelope }
      guard member.name.isString("meta"), !member.value.isUnsetObject else { continue }
      guard member.value.kind == .object else { throw .badEnvelope }
      var terms = member.value.members()
      while let term = terms.next() {
        guard term.name.isString("concern"), term.value.kind != .null else { continue }
        guard let count = term.value.wholeNumber, let asked = WriteConcern(nodes: count) else { throw .badConcern }
        concern = asked
      }
    }
    guard let data else { throw .badEnvelope }
    self.data = data.bytes
    self.concern = concern
  }
}
