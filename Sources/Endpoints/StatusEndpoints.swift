import Basics
import Engine
import ServerWire
import Topology
import Wire

extension Endpoint {
  /// The node's identity: a page for browsers, JSON for other clients.
  static let status = Endpoint(path: "", route: .status) { (core, request) throws(Problem) in
    guard let page = core.configuration.page, request.isOfBrowser else {
      return core.report.statusText().withUnsafeBytes { core.respond(request, .ok, ContentType.json, $0) }
    }
    let fields =
      "ETag: \(page.tag)\r\nContent-Security-Policy: \(page.policy)\r\nX-Content-Type-Options: nosniff\r\n"
      + "Referrer-Policy: no-referrer\r\n"
    if request.matches(page.tag) {
      core.respond(
        request, .notModified, ContentType.none, UnsafeRawBufferPointer(start: nil, count: 0), fields: fields)
    } else {
      core.respond(request, .ok, ContentType.html, page.body, isLasting: true, fields: fields)
    }
  }

  /// Liveness: whether the process responds. It fails only if a restart would help and lose nothing.
  static let live = Endpoint(path: "livez", route: .probe) { (core, request) throws(Problem) in
    if !core.health.stalledCores.isEmpty, core.report.needsRestart { throw .stalledCore }
    core.respond(request.entry, text: "ok\n")
  }

  /// Readiness: whether the node should receive requests.
  static let ready = Endpoint(path: "readyz", route: .probe) { (core, request) throws(Problem) in
    var isVerbose = false
    try core.readQuery(request.head, request.bytes) { (core, name, _) throws(Problem) in
      if request.entry.method == .options, !name.equals("verbose") { return }
      guard name.equals("verbose") else { throw core.unknownParameter(name, known: "verbose") }
      isVerbose = true
    }
    let report = core.report
    let problem = report.status.problem
    guard isVerbose else {
      if let problem { throw problem }
      return core.respond(request.entry, text: "ok\n")
    }
    let text = report.status.text(warnings: report.warnings)
    core.respond(request.entry, status: problem == nil ? .ok : .unavailable, text, ContentType.plainText)
  }

  /// The health of the node and its cluster. Responds with 503 while the node is read-only or cannot serve.
  static let health = Endpoint(path: "health", route: .probe) { (core, request) throws(Problem) in
    let report = core.report
    let text = report.healthText(removed: core.state.removedMembers, now: core.monotonic)
    core.respond(request.entry, status: report.status.canServe ? .ok : .unavailable, text, ContentType.json)
  }

  /// The cluster's members and partitions. The query parameter `data` adds each partition's checksum.
  static let cluster = Endpoint(path: "v1/cluster", route: .status) { (core, request) throws(Problem) in
    var showsData = false
    try core.readQuery(request.head, request.bytes) { (core, name, _) throws(Problem) in
      guard name.equals("data") else { throw core.unknownParameter(name, known: "data") }
      showsData = true
    }
    MetricsTask(request.entry, .cluster(showsData: showsData)).start(&core)
  }

  /// The placement of the key given by the query parameters `key` and `map`, or of all partitions.
  static let ring = Endpoint(path: "v1/ring", route: .status) { (core, request) throws(Problem) in
    var key: [UInt8]?
    var map: [UInt8] = []
    try core.readQuery(request.head, request.bytes) { (core, name, value) throws(Problem) in
      if name.equals("key") {
        guard !value.isEmpty else { throw .keyEmpty }
        guard value.count <= core.limits.key else { throw .keyTooLong }
        key = Array(value)
      } else if name.equals("map") {
        guard !value.isEmpty else { throw .badMapName }
        try core.shard.checkMapName(value.bytes)
        map = value.equals("default") ? [] : Array(value)
      } else {
        throw core.unknownParameter(name, known: "key, map")
      }
    }
    var whole: KeyRef?
    if let key {
      // A `KeyRef` requires the map's name directly before the key.
      if core.maps.hasModes { map = map.withUnsafeBytes { [UInt8](core.maps.marked($0)) } }
      let buffer = core.turn.scratch.copy(map + key)
      whole = KeyRef(
        map: UnsafeRawBufferPointer(rebasing: buffer[..<map.count]),
        key: UnsafeRawBufferPointer(rebasing: buffer[map.count...]))
    } else if !map.isEmpty {
      throw Problem(.invalid, "map requires key.")
    } else {
      try core.admitLongRequest()
    }
    core.respond(request.entry, json: try core.report.ringText(whole))
  }

  /// Continues without lost nodes; see `RecoveryRequest`.
  static let recover = Endpoint(path: "v1/recover", route: .status, takesPost: true, role: .admin) {
    (core, request) throws(Problem) in
    var recovery = RecoveryRequest()
    try core.readQuery(request.head, request.bytes, allowsRepeats: true) { (core, word, value) throws(Problem) in
      if word.equals("data") {
        guard let flag = value.asBoolean else { throw Problem(.invalid, "data must be true or false.") }
        recovery.concernsData = recovery.concernsData || flag
        return
      }
      if word.equals("keep") {
        guard let flag = value.asBoolean else { throw Problem(.invalid, "keep must be true or false.") }
        recovery.keepsOwnData = recovery.keepsOwnData || flag
        return
      }
      guard word.equals("lost") else { throw core.unknownParameter(word, known: "lost, data and keep") }
      recovery.names += String(decoding: value, as: UTF8.self).split(separator: ",").map(String.init)
    }
    guard let text = try recovery.apply(to: &core) else {
      return core.respond(request.entry.connection, request.entry, OperationResult(status: .noContent))
    }
    core.respond(request.entry, json: text)
  }

  /// Signs the dashboard in or out by storing a `Session` in a cookie, because browsers cannot send `Authorization`
  /// with an event stream. `HttpOnly` hides it from scripts; `SameSite=Strict` omits it from cross-site requests.
  static let session = Endpoint(
    path: "v1/session", route: .other, takesPost: true, takesDelete: true, isOpen: true
  ) { (core, request) throws(Problem) in
    var line: [UInt8] = []
    func add(_ text: StaticString) { appendJSON(text, to: &line) }
    add("Set-Cookie: ")
    add(AccessState.cookie)
    if request.head.pointee.method == .delete {
      add("; Max-Age=0")
    } else if core.connections.access.isGuarded {
      let field = UnsafeRawBufferPointer(start: request.bytes, slice: request.head.pointee.authorization)
      guard let token = AccessState.bearerToken(field) else { throw .noToken }
      guard let key = core.connections.access.table.grant(for: token)?.sessionKey else { throw .unknownToken }
      line += Session(key: key, now: core.wall).text.utf8
    }
    add("; Path=/; HttpOnly; SameSite=Strict")
    // A cookie that was set over TLS must only be sent over TLS.
    if UnsafeRawBufferPointer(start: request.bytes, slice: request.head.pointee.origin).starts("https://") {
      add("; Secure")
    }
    add("\r\n")
    core.respond(request.entry, fields: line)
  }
}

extension Endpoint.Request {
  /// Whether a browser is navigating to the page. All browsers accept XHTML then, whereas `text/html` is also sent by
  /// some HTTP libraries.
  fileprivate var isOfBrowser: Bool { head.pointee.isNavigation(bytes) }

  /// Whether If-None-Match contains the tag or is `*` (RFC 9110, section 13.1.2).
  fileprivate func matches(_ tag: String) -> Bool {
    let known = String(decoding: UnsafeRawBufferPointer(start: bytes, slice: head.pointee.ifNoneMatch), as: UTF8.self)
    return known.split(whereSeparator: { $0 == "," || $0 == " " || $0 == "\t" }).contains {
      $0 == "*" || $0 == tag || $0 == "W/" + tag
    }
  }
}
