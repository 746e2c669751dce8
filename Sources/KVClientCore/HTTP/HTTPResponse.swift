/// A response with all of its body, for clients that have one request under way.
package struct HTTPResponse: Sendable {
  private var stream = ResponseStream(keepsFields: true)
  /// What has come of the body. Those who pass it on in pieces may empty it.
  package var body: [UInt8] = []
  /// The status; 0 until the head is complete.
  package private(set) var status: Int = 0
  /// Whether the body has ended.
  package private(set) var isComplete: Bool = false

  package init() {}

  /// The value of a header field, by its name in lower case.
  package subscript(field: String) -> String? { stream.fields[field] }

  /// Takes the next bytes of the connection. Any behind the response's end are ignored.
  package mutating func receive(_ bytes: [UInt8]) throws(ResponseError) {
    try bytes.withUnsafeBufferPointer { (bytes) throws(ResponseError) in
      var offset = 0
      while !isComplete, let part = try stream.next(bytes, &offset) {
        switch part {
        case .head: status = stream.status
        case .body(let range): body += UnsafeBufferPointer(rebasing: bytes[range])
        case .end: isComplete = true
        }
      }
    }
  }

  /// Takes the end of the connection.
  ///
  /// - Throws: `ResponseError` if the response doesn't end there.
  package mutating func receiveEnd() throws(ResponseError) {
    if !isComplete { try stream.checkEnd() }
    isComplete = true
  }
}
