/// An address of the form `http(s)://host[:port][/prefix]`, at which frames are reached through an HTTP upgrade.
package struct IngressAddress: Equatable, Sendable {
  /// Whether the scheme is `https`.
  package let isSecure: Bool
  /// A name, or an IP address without brackets.
  package let host: String
  /// By default that of the scheme.
  package let port: UInt16
  private let authority: String
  /// Empty, or a path without a trailing slash.
  private let prefix: String

  /// Returns nil for any other text, including URLs with credentials, a query or a fragment.
  package init?(_ text: String) {
    guard let scheme: String = ["http://", "https://"].first(where: text.lowercased().hasPrefix),
      text.utf8.allSatisfy({ (0x21..<0x7F).contains($0) && !"?#".utf8.contains($0) })
    else { return nil }
    var rest: Substring = text.dropFirst(scheme.count)
    while rest.last == "/" { rest.removeLast() }
    authority = String(rest.prefix { $0 != "/" })
    (isSecure, prefix) = (scheme == "https://", String(rest.dropFirst(authority.count)))

    let isIPv6: Bool = authority.first == "["
    host = String(isIPv6 ? authority.dropFirst().prefix { $0 != "]" } : authority.prefix { $0 != ":" })
    let punctuation: String = isIPv6 ? ":." : "._-"
    guard !host.isEmpty, host.allSatisfy({ $0.isLetter || $0.isNumber || punctuation.contains($0) }),
      !isIPv6 || authority.contains("]")
    else { return nil }
    let suffix: Substring = authority.dropFirst(host.count + (isIPv6 ? 2 : 0))
    let defaultPort: UInt16 = isSecure ? 443 : 80
    guard let port: UInt16 = suffix.isEmpty ? defaultPort : suffix.first == ":" ? UInt16(suffix.dropFirst()) : nil,
      port > 0
    else { return nil }
    self.port = port
  }

  /// The request that switches a connection to frames (RFC 9110, section 7.8).
  var upgradeRequest: [UInt8] {
    var request: HTTPRequest = HTTPRequest("GET", prefix + "/v1/frames", host: authority)
    request.fields = ["Connection: Upgrade", "Upgrade: kvd"]
    return request.bytes()
  }
}
