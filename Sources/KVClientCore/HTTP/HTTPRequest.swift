/// A request of HTTP/1.1, as a client writes it (RFC 9112).
package struct HTTPRequest: Sendable {
  private let method: String
  private let target: String
  private let host: String
  /// Lines of the head without their ends, such as `If-Match: *`.
  package var fields: [String] = []

  /// - Parameters:
  ///   - target: path and query, percent-encoded.
  ///   - token: what the node may want to see; empty for none.
  package init(_ method: String, _ target: String, host: String, token: [UInt8] = []) {
    self.method = method
    self.target = target
    self.host = host
    if !token.isEmpty { fields.append("Authorization: Bearer \(String(decoding: token, as: UTF8.self))") }
  }

  /// Where the target ends in the head.
  package var targetEnd: Int { method.utf8.count + 1 + target.utf8.count }

  /// The head, for a body of so many bytes or without one.
  package func head(bodyCount: Int?) -> [UInt8] {
    var text = "\(method) \(target) HTTP/1.1\r\nHost: \(host)\r\n"
    for field in fields { text += field + "\r\n" }
    if let bodyCount { text += "Content-Length: \(bodyCount)\r\n" }
    return Array((text + "\r\n").utf8)
  }

  /// Head and body.
  package func bytes(body: [UInt8]? = nil) -> [UInt8] { head(bodyCount: body?.count) + (body ?? []) }
}
