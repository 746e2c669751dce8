import Basics
import ServerWire

/// A resource of the API that is neither a key nor a map: where it is, how it is asked for, and who answers. The
/// `EndpointTable` lists them.
package struct Endpoint: Sendable {
  /// What a request for it brings.
  package struct Request {
    /// The parsed head, the bytes that it refers to, and the body.
    package let head: UnsafePointer<RequestHead>
    package let bytes: UnsafePointer<UInt8>
    package let body: UnsafeRawBufferPointer
    /// Whom to answer.
    package let entry: BatchEntry
  }

  /// The path without its first slash.
  package let path: StaticString
  /// What it is counted under.
  package let route: Route
  /// Whether it is asked for with POST, and not with GET or HEAD.
  package var takesPost = false
  /// Whether it may also be asked for with DELETE.
  package var takesDelete = false
  /// Whether it is asked for with GET, HEAD and POST.
  package var takesBoth = false
  /// The role that it takes, of a token for all maps; without one it checks maps itself, and any token will do.
  package var role: AccessRole?
  /// Whether it answers without a token.
  package var isOpen = false
  /// Whether it reads or writes keys: then it waits for the cluster as they do.
  package var concernsKeys = false
  /// Whether it answers with server-sent events.
  package var isEventStream = false
  /// Whether it can be read while the cluster saves its final snapshot.
  var servesWhileClosing = false
  /// The longest body that it takes.
  package var bodyLimit: @Sendable (Limits) -> Int = { _ in 64 << 10 }
  /// What to do with a longer one: a sentence behind a space.
  package var advice: StaticString = ""
  /// Answers a request, at once or later.
  package let serve: @Sendable (inout Core, Request) throws(Problem) -> Void

  package init(
    path: StaticString, route: Route, takesPost: Bool = false, takesDelete: Bool = false, takesBoth: Bool = false,
    role: AccessRole? = nil, isOpen: Bool = false, concernsKeys: Bool = false, isEventStream: Bool = false,
    servesWhileClosing: Bool = false, bodyLimit: @escaping @Sendable (Limits) -> Int = { _ in 64 << 10 },
    advice: StaticString = "", serve: @escaping @Sendable (inout Core, Request) throws(Problem) -> Void
  ) {
    self.path = path
    self.route = route
    self.takesPost = takesPost
    self.takesDelete = takesDelete
    self.takesBoth = takesBoth
    self.role = role
    self.isOpen = isOpen
    self.concernsKeys = concernsKeys
    self.isEventStream = isEventStream
    self.servesWhileClosing = servesWhileClosing
    self.bodyLimit = bodyLimit
    self.advice = advice
    self.serve = serve
  }

  /// The methods it takes, for `Allow`.
  var allow: StaticString {
    if takesBoth { return "GET, HEAD, POST, OPTIONS" }
    return takesDelete ? "POST, DELETE, OPTIONS" : takesPost ? "POST, OPTIONS" : "GET, HEAD, OPTIONS"
  }
  /// Whether it is asked for with this method.
  func takes(_ method: HTTPMethod) -> Bool {
    switch method {
    case .get, .head: !takesPost
    case .post: takesPost || takesBoth
    case .delete: takesDelete
    default: false
    }
  }
  /// Whether everybody may ask for it: who the node is, how it is, and what checks tokens itself.
  var isForEverybody: Bool { isOpen || route == .probe || path.utf8CodeUnitCount == 0 }
}

/// The endpoints that requests are routed to. Its memory is immutable and never freed: make one per process.
package struct EndpointTable: @unchecked Sendable {
  private let entries: UnsafeBufferPointer<Endpoint>

  /// A bit for the length of each path that is not below `v1/`, those of `v1` and `messages` included.
  private var wordLengths: UInt64 = 1 << 2 | 1 << 8

  /// An empty table.
  init() { entries = UnsafeBufferPointer(start: nil, count: 0) }

  /// - Parameter endpoints: each path must be empty or begin with a letter that `Resource.isWordOfAPI` accepts.
  package init(_ endpoints: [Endpoint]) {
    precondition(endpoints.allSatisfy { $0.path.utf8CodeUnitCount == 0 || Resource.isWordOfAPI($0.path.utf8Start[0]) })
    let storage = UnsafeMutableBufferPointer<Endpoint>.allocate(capacity: endpoints.count)
    _ = storage.initialize(from: endpoints)
    entries = UnsafeBufferPointer(storage)
    for endpoint in endpoints where !endpoint.path.description.hasPrefix("v1/") {
      wordLengths |= 1 &<< endpoint.path.utf8CodeUnitCount
    }
  }

  /// Whether a path, without its first slash, belongs to the API instead of naming a key of the default map.
  @inline(never)
  func reserves(_ path: UnsafeRawBufferPointer) -> Bool {
    if path.starts("v1/") { return true }
    return wordLengths &>> path.count & 1 == 1 && (path.equals("v1") || path.equals("messages") || find(path) != nil)
  }

  /// - Parameter path: without its first slash.
  func find(_ path: UnsafeRawBufferPointer) -> UnsafePointer<Endpoint>? {
    entries.indices.first { path.equals(entries[$0].path) }.map { entries.baseAddress! + $0 }
  }
}
