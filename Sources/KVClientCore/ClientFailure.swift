package import Wire

/// Why an operation has no result, in sentences for people.
package enum ClientFailure: Error, Equatable, Sendable {
  /// A node has refused it, and nothing was changed. The status is one of HTTP.
  case refused(status: Int, String)
  /// It wasn't executed, and may be repeated.
  case unavailable(String)
  /// It was sent, and nobody can tell whether it was executed, or still will be.
  case unknown(String)
  /// Whoever asked no longer waits.
  case cancelled
}

/// The result of an operation, as a node has sent it.
package struct ClientAnswer: Equatable, Sendable {
  /// One of HTTP's: 200, 201, 204, 304, 404, 409, 412 and so on.
  package var status: Int
  /// The revision that the key has now; nil for none.
  package var revision: Revision?
  /// Whether another node may have a newer value.
  package var isStale = false
  /// Whether the node that read it cannot reach a majority.
  var isCutOff: Bool = false
  /// The cause of a failure, if it has a code of its own.
  package var code: ClientErrorCode?
  /// A value, a part of one, a page, or the sentence that says why the operation failed.
  package var bytes: [UInt8] = []
  /// Of a value: milliseconds since 1970 when it was written.
  package var time: UInt64 = 0
  /// Of a value: milliseconds since 1970 when it expires; 0 for never.
  package var expiry: UInt64 = 0
  /// The cluster whose node has answered.
  package var cluster = UniqueID.none

  package init(status: Int, bytes: [UInt8] = []) {
    self.status = status
    self.bytes = bytes
  }

  /// Whether the operation failed.
  package var isFailure: Bool { status >= 400 }
  /// The same result without the offset that marks a handler's status.
  var withHandlerStatus: ClientAnswer {
    var result: ClientAnswer = self
    result.status %= Int(JobAnswer.ownStatusOffset)
    return result
  }
  /// The node's own words, or a few where it sent none, tagged with the code.
  package var sentence: String {
    let text: String =
      bytes.isEmpty ? "The node responded with status \(status)." : String(decoding: bytes, as: UTF8.self)
    return code?.tagging(text) ?? text
  }
}
