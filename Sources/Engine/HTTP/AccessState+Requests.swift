import Basics
import ServerWire
import Wire

// Who may do what. Requests are checked once, where their client is; other cores and nodes trust what is sent on.
//
// Plain requests cost nothing: the header of a connection is part of its `HeadTemplate`, which is learned only from a
// head that was checked, and forgotten when the tokens change.
extension AccessState {
  /// Whether a request needs a look: all of them if there are tokens, and those of browsers.
  @inline(__always)
  func mustCheck(_ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>) -> Bool {
    isGuarded || RequestHead.isPresent(head.pointee.origin) || connection.pointee.isShared
  }

  /// Why a request isn't served to who sent it; nil if it is.
  ///
  /// - Parameters:
  ///   - now: the cluster's time.
  ///   - isBatchEmpty: whether all earlier requests have been submitted.
  @inline(never)
  func refusal(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ path: UnsafeRawBufferPointer, _ endpointTable: EndpointTable, now: UInt64, isBatchEmpty: Bool
  ) -> Problem? {
    do throws(Problem) {
      try checkOrigin(connection, head, bytes)
      // Browsers ask with OPTIONS whether they may send a token.
      guard isGuarded, head.pointee.method != .options else { return nil }
      let resource = Resource.route(path, endpointTable)
      if case .endpoint(let endpoint) = resource, endpoint.pointee.isForEverybody { return nil }
      try authenticate(connection, head, bytes, now: now)
      if isBatchEmpty, connection.pointee.output.gaps == 0 { connection.pointee.credential?.pointee.forgetEarlier() }
      let isWrite = head.pointee.method.isWrite
      switch resource {
      case .key(let map, _): try check(connection, isWrite ? .write : .read, map)
      // `DeletionTask` requires more for a whole map.
      case .map(let name) where head.pointee.method == .delete: try check(connection, .write, name)
      case .map(let name), .log(let name, _, _):
        // A POST finishes a job or appends a message. The other writes change settings.
        try check(connection, head.pointee.method == .post ? .write : isWrite ? .admin : .read, name)
      case .endpoint(let endpoint): if let role = endpoint.pointee.role { try checkAllMaps(connection, role) }
      case .server, .unknown: break
      }
      return nil
    } catch {
      return error
    }
  }

  /// Whether what a head has behind its path permits a plain GET or PUT of any key of the map `default`.
  func permitsPlain(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>
  ) -> Bool {
    guard permitsTemplate(connection, head, bytes) else { return false }
    guard isGuarded else { return true }
    let role = head.pointee.method == .put ? AccessRole.write : .read
    do throws(Problem) {
      try authenticate(connection, head, bytes, now: .max)
      try check(connection, role, UnsafeRawBufferPointer(start: nil, count: 0))
      return true
    } catch {
      return false
    }
  }

  /// Whether a head that was permitted once needs no look when it comes again. Responses to browsers take the slow
  /// path, and a session expires.
  func permitsTemplate(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>
  ) -> Bool {
    guard !RequestHead.isPresent(head.pointee.origin), !connection.pointee.isShared else { return false }
    let field = UnsafeRawBufferPointer(start: bytes, slice: head.pointee.authorization)
    return !isGuarded || Self.bearerToken(field) != nil
  }

  // MARK: Tokens

  /// Whether a connection's client, which has shown a token if there are any, may do this to a map or log.
  ///
  /// - Parameter name: empty for the map `default`.
  /// Throws unless the connection's token has a role for a map or log.
  /// Throws unless the connection's token has a role for a map or log.
  package func check(
    _ connection: UnsafeMutablePointer<Connection>, _ role: AccessRole, _ name: UnsafeRawBufferPointer
  ) throws(Problem) {
    guard isGuarded else { return }
    guard let credential = connection.pointee.credential else { throw .noToken }
    guard credential.pointee.grant.role >= role else { throw role == .admin ? .needsAdmin : .needsWrite }
    let isCovered =
      name.isEmpty
      ? withUnsafeBytes(of: Self.defaultMap) { credential.pointee.grant.covers($0) }
      : credential.pointee.grant.covers(name)
    guard isCovered else { throw .otherMaps }
  }

  /// Whether a client may touch a key or take a job, which it does with GET, though that writes.
  @inline(never)
  func checkTouch(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ map: UnsafeRawBufferPointer
  ) throws(Problem) {
    try check(connection, .write, map)
    guard !connection.pointee.isShared, !head.pointee.method.isWrite else { return }
    if mayBeForeign(head, bytes) { throw .foreignOrigin }
  }

  /// Throws unless the connection's token has a role for a map or log.
  package func check(
    _ connection: UnsafeMutablePointer<Connection>, _ role: AccessRole, _ name: [UInt8]
  ) throws(Problem) {
    let problem = name.withUnsafeBytes { name -> Problem? in
      do throws(Problem) { try check(connection, role, name) } catch { return error }
      return nil
    }
    if let problem { throw problem }
  }

  /// "default"
  private static let defaultMap: (UInt8, UInt8, UInt8, UInt8, UInt8, UInt8, UInt8) =
    (0x64, 0x65, 0x66, 0x61, 0x75, 0x6C, 0x74)

  /// The same for what concerns all maps.
  package func checkAllMaps(_ connection: UnsafeMutablePointer<Connection>, _ role: AccessRole) throws(Problem) {
    guard isGuarded else { return }
    guard let credential = connection.pointee.credential else { throw .noToken }
    guard credential.pointee.grant.role >= role else { throw role == .admin ? .needsAdmin : .needsWrite }
    guard credential.pointee.grant.prefixes.isEmpty else { throw .someMaps }
  }

  /// Looks the request's token or session up, unless the connection's last request had the same.
  private func authenticate(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    now: UInt64
  ) throws(Problem) {
    let known = connection.pointee.credential
    var shown = UnsafeRawBufferPointer(start: bytes, slice: head.pointee.authorization)
    if let known, !known.pointee.isCookie, known.pointee.isOf(shown) { return }
    var grant: AccessGrant?
    var (expiry, isCookie) = (UInt64.max, false)
    if let token = Self.bearerToken(shown) {
      grant = table.grant(for: token)
    } else if let found: AccessGrant = Self.basicPassword(shown)?.withUnsafeBytes(table.grant(for:)) {
      grant = found
    } else {
      // What else is in Authorization may be the password of a proxy. The cookie is for the dashboard's requests: a
      // page that somebody stored here isn't shown with it, as it would have the visitor's rights. The same goes for
      // pages of other origins, to whose requests a browser adds the cookie.
      guard !head.pointee.isNavigation(bytes), !RequestHead.isPresent(head.pointee.origin) || isOwn(head, bytes),
        let cookie = Self.cookieValue(head, bytes)
      else { throw Self.basicPassword(shown) == nil || head.pointee.isNavigation(bytes) ? .noToken : .unknownToken }
      if let known, known.pointee.isCookie, now < known.pointee.expiry, known.pointee.isOf(cookie) { return }
      (shown, isCookie) = (cookie, true)
      if let session = Session(cookie) {
        guard now < session.expiry else { throw .noToken }
        (grant, expiry) = (table.grant(for: session), session.expiry)
      } else {
        grant = table.grant(for: cookie)  // as 0.2.0 set it
      }
    }
    guard let grant else { throw .unknownToken }
    var credential = Credential(text: [UInt8](shown), grant: grant, isCookie: isCookie, expiry: expiry)
    if let known { credential.succeed(known.pointee) }
    connection.pointee.forgetCredential()
    connection.pointee.credential = .make(credential)
  }

  /// The header field of a 401 (RFC 6750, section 3).
  static func challenge(for problem: Problem) -> StaticString {
    problem.message.elementsEqual(Problem.unknownToken.message)
      ? "WWW-Authenticate: Bearer realm=\"kvd\", error=\"invalid_token\"\r\n"
      : "WWW-Authenticate: Bearer realm=\"kvd\"\r\n"
  }

  /// The token of `Authorization: Bearer TOKEN` (RFC 6750, section 2.1).
  package static func bearerToken(_ field: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
    let scheme: StaticString = "bearer "
    guard field.count > scheme.utf8CodeUnitCount,
      (0..<scheme.utf8CodeUnitCount).allSatisfy({ field[$0] | 0x20 == scheme.utf8Start[$0] })
    else { return nil }
    let token = field[scheme.utf8CodeUnitCount...].drop { $0 == UInt8(ascii: " ") }
    return token.isEmpty ? nil : UnsafeRawBufferPointer(rebasing: token)
  }

  /// The password of `Authorization: Basic` (RFC 7617). No response asks for one, since browsers would then send it
  /// with every request.
  private static func basicPassword(_ field: UnsafeRawBufferPointer) -> [UInt8]? {
    guard UnsafeRawBufferPointer(rebasing: field.prefix(6)).equalsIgnoringCase("basic ") else { return nil }
    var text: [UInt8] = Array(field.dropFirst(6).drop { $0 == UInt8(ascii: " ") })
    guard let count: Int = Base64.decode(&text, text.count),
      let colon: Int = text[..<count].firstIndex(of: UInt8(ascii: ":")), colon + 1 < count
    else { return nil }
    return Array(text[colon + 1..<count])
  }

  /// What the cookie with a token is called.
  package static let cookie: StaticString = "kvd-token="

  /// That cookie's value; nil if the request has none. Proxies for HTTP/2 may pass on a line for each cookie.
  private static func cookieValue(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>
  ) -> UnsafeRawBufferPointer? {
    for part in head.pointee.lines("cookie", in: bytes).flatMap({ $0.split(separator: UInt8(ascii: ";")) }) {
      let pair = UnsafeRawBufferPointer(rebasing: part.drop { $0 == UInt8(ascii: " ") })
      guard pair.starts(Self.cookie), pair.count > Self.cookie.utf8CodeUnitCount else { continue }
      return UnsafeRawBufferPointer(rebasing: pair[Self.cookie.utf8CodeUnitCount...])
    }
    return nil
  }
}

extension RequestHead {
  /// Whether a browser asks for what it is to show as a page.
  package func isNavigation(_ bytes: UnsafePointer<UInt8>) -> Bool { accepts("application/xhtml+xml", in: bytes) }
}
