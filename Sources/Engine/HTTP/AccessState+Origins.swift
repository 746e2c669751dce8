import Basics
import ServerWire

// Pages in browsers. A browser lets any page send simple requests to any server, and says in `Origin` which page it is
// (RFC 6454, section 7; https://fetch.spec.whatwg.org). Those of other origins may write only if the operator says so.
// Programs send no Origin.
extension AccessState {
  /// Refuses a write of a page that may not, and notes whether the answer is for a page of another origin to see.
  func checkOrigin(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>
  ) throws(Problem) {
    connection.pointee.isShared = false
    guard RequestHead.isPresent(head.pointee.origin) else { return }
    let origin = Self.origin(head, bytes)
    guard !isOwn(origin, head, bytes) else { return }
    let name = Array(origin.utf8)
    connection.pointee.isShared = table.origins.contains { $0 == Array("*".utf8) || $0 == name }
    if !connection.pointee.isShared && head.pointee.method.isWrite { throw .foreignOrigin }
  }

  private static func origin(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) -> String {
    String(decoding: UnsafeRawBufferPointer(start: bytes, slice: head.pointee.origin), as: UTF8.self).lowercased()
  }

  /// Whether a request that says where its page came from is of this node's own.
  func isOwn(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) -> Bool {
    isOwn(Self.origin(head, bytes), head, bytes)
  }

  /// Whether a GET may be from a page of another origin. Browsers send no Origin with what a page embeds, and
  /// Sec-Fetch-Site only to HTTPS and localhost. Elsewhere a browser's request counts as foreign unless it shows
  /// otherwise, since a page can suppress its Referer.
  func mayBeForeign(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) -> Bool {
    if RequestHead.isPresent(head.pointee.origin) { return !isOwn(head, bytes) }
    // A page can't add this without a preflight request.
    if Self.bearerToken(UnsafeRawBufferPointer(start: bytes, slice: head.pointee.authorization)) != nil { return false }
    if let site = head.pointee.field("sec-fetch-site", in: bytes) {
      return !site.equals("same-origin") && !site.equals("none")
    }
    guard head.pointee.field("user-agent", in: bytes)?.starts("Mozilla/") == true else { return false }
    if let referer = head.pointee.field("referer", in: bytes) {
      let parts = String(decoding: referer, as: UTF8.self).split(separator: "/", omittingEmptySubsequences: false)
      return !isOwn(parts.prefix(3).joined(separator: "/").lowercased(), head, bytes)
    }
    // Some programs call themselves Mozilla, but only browsers name their languages too.
    return head.pointee.lines("accept-language", in: bytes).contains { _ in true }
  }

  /// Whether the page came from where the request goes: from this node, or from the proxy in front of it, which says in
  /// `X-Forwarded-Host` how it was called. A page of another origin can't set that field without being permitted to.
  private func isOwn(_ origin: String, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) -> Bool {
    guard let scheme = origin.firstRange(of: "://") else { return false }
    let usual = origin[..<scheme.lowerBound] == "https" ? ":443" : ":80"
    func bare(_ host: some StringProtocol) -> String {
      host.hasSuffix(usual) ? String(host.dropLast(usual.count)) : String(host)
    }
    let page = bare(origin[scheme.upperBound...])
    for field: StaticString in ["host", "x-forwarded-host"] {
      guard let value = head.pointee.field(field, in: bytes) else { continue }
      let first = String(decoding: value.prefix { $0 != UInt8(ascii: ",") && $0 != UInt8(ascii: " ") }, as: UTF8.self)
      if bare(first.lowercased()) == page { return true }
    }
    return false
  }
}

extension Problem {
  static var foreignOrigin: Problem {
    Problem(
      .forbidden,
      "Cross-origin writes are not allowed. Start the node with --allow-origin and the page's origin.")
  }
}
