import Basics
import Wire

/// Where a request's path leads.
enum Resource {
  /// A key: the map's name (empty for "default") and the key, both still percent-encoded slices of the path.
  case key(map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer)
  /// `/v1/maps/{map}`.
  case map(UnsafeRawBufferPointer)
  /// An ordered log, or a message of it: `/v1/logs/{log}/{position}`, or `/messages` for the log of that name.
  case log(UnsafeRawBufferPointer, position: UnsafeRawBufferPointer?, isEnveloped: Bool)
  /// An entry of the `EndpointTable`.
  case endpoint(UnsafePointer<Endpoint>)
  /// `OPTIONS *`.
  case server
  /// Anything else below `/v1/`.
  case unknown

  @inline(always)
  var isKey: Bool { if case .key = self { true } else { false } }

  /// Whether a short request for it takes much work, so that it has to wait for a turn with budget.
  var isReport: Bool {
    guard case .endpoint(let endpoint) = self else { return false }
    return [.status, .metrics, .list].contains(endpoint.pointee.route)
  }

  /// Whether it reads or writes data, and so depends on the cluster's gate.
  var concernsKeys: Bool {
    switch self {
    case .key, .map, .log: true
    case .endpoint(let endpoint): endpoint.pointee.concernsKeys
    case .server, .unknown: false
    }
  }

  /// The methods it takes, for `Allow`.
  var allow: StaticString {
    switch self {
    case .key: "GET, HEAD, PUT, POST, DELETE, PATCH, OPTIONS"
    case .map: "GET, HEAD, PUT, POST, DELETE, PATCH, OPTIONS"
    case .log(_, let position, let isEnveloped):
      position != nil
        ? "GET, HEAD, OPTIONS"
        : isEnveloped ? "GET, HEAD, POST, DELETE, OPTIONS" : "GET, HEAD, POST, PUT, DELETE, OPTIONS"
    case .endpoint(let endpoint): endpoint.pointee.allow
    case .server: "GET, HEAD, PUT, POST, DELETE, PATCH, OPTIONS"
    default: "GET, HEAD, OPTIONS"
    }
  }
}

extension Resource {
  /// Routes a path that begins with `/` (or is `*`).
  ///
  /// The first byte behind the slash decides almost always: only five letters begin a word of the API.
  @inline(__always)
  static func route(_ path: UnsafeRawBufferPointer, _ endpoints: EndpointTable) -> Resource {
    if path.count < 2 { return path[0] == UInt8(ascii: "*") ? .server : routeWord(path, endpoints) }
    return isWordOfAPI(path[1]) ? routeWord(path, endpoints) : plainKey(path)
  }

  /// Whether a path that goes on with this byte behind the slash may be anything but a key's.
  @inline(__always)
  static func isWordOfAPI(_ first: UInt8) -> Bool {
    switch first {
    case UInt8(ascii: "v"), UInt8(ascii: "h"), UInt8(ascii: "l"), UInt8(ascii: "r"), UInt8(ascii: "m"): true
    default: false
    }
  }

  @inline(__always)
  private static func plainKey(_ path: UnsafeRawBufferPointer) -> Resource {
    .key(map: UnsafeRawBufferPointer(start: nil, count: 0), key: UnsafeRawBufferPointer(rebasing: path[1...]))
  }

  @inline(never)
  private static func routeWord(_ path: UnsafeRawBufferPointer, _ endpoints: EndpointTable) -> Resource {
    let word = UnsafeRawBufferPointer(rebasing: path[1...])
    if word.starts("v1/maps/") { return routeMap(UnsafeRawBufferPointer(rebasing: word[8...])) }
    guard endpoints.reserves(word) else { return plainKey(path) }
    if word.starts("v1/logs/") { return routeLog(UnsafeRawBufferPointer(rebasing: word[8...])) }
    if let endpoint = endpoints.find(word) { return .endpoint(endpoint) }
    if word.equals("messages") { return .log(word, position: nil, isEnveloped: true) }
    return .unknown
  }

  private static func routeLog(_ rest: UnsafeRawBufferPointer) -> Resource {
    guard let slash = rest.firstIndex(of: UInt8(ascii: "/")) else {
      return .log(rest, position: nil, isEnveloped: false)
    }
    return .log(
      UnsafeRawBufferPointer(rebasing: rest[..<slash]),
      position: UnsafeRawBufferPointer(rebasing: rest[(slash + 1)...]), isEnveloped: false)
  }

  @inline(always)
  private static func routeMap(_ rest: UnsafeRawBufferPointer) -> Resource {
    guard let start = rest.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return .map(rest) }
    let slash: Int = Text.findSlash(start, rest.count)
    guard slash < rest.count else { return .map(rest) }
    let map = UnsafeRawBufferPointer(rebasing: rest[..<slash])
    return .key(map: map, key: UnsafeRawBufferPointer(rebasing: rest[(slash + 1)...]))
  }
}
