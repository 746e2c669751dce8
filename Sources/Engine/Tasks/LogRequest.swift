import ServerWire
import Wire

/// What is asked of a log.
package struct LogRequest {
  /// The parsed head, the bytes that it refers to, and the body.
  package let head: UnsafePointer<RequestHead>
  package let bytes: UnsafePointer<UInt8>
  let body: UnsafeRawBufferPointer
  /// Who gets the response.
  package let entry: BatchEntry
  /// The log, and behind it the position of one message.
  package let name: UnsafeRawBufferPointer
  let position: UnsafeRawBufferPointer?
  /// It came as `/messages`, whose bodies are `{"data":…}`.
  package let isEnveloped: Bool
}

extension Operation {
  package init(_ kind: OperationKind, log name: UnsafeRawBufferPointer, body: UnsafeRawBufferPointer) {
    self.init(kind: kind, key: KeyRef.log(name))
    hasOptions = true
    self.body = body
  }
}
