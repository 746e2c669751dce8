import Wire

/// A resource of the API that is neither a key nor a map: where it is, how it is asked for, and who answers. The file
/// that serves it makes one, and `Endpoint.all` has it.
struct Endpoint: Sendable {
  /// What a request for it brings.
  struct Request {
    let head: UnsafePointer<RequestHead>
    let bytes: UnsafePointer<UInt8>
    let body: UnsafeRawBufferPointer
    /// Whom to answer.
    let entry: BatchEntry
  }

  /// The path without its first slash.
  let path: StaticString
  /// What it is counted under.
  let route: Route
  /// Whether it is asked for with POST, and not with GET or HEAD.
  var takesPost = false
  /// Whether it may also be asked for with DELETE.
  var takesDelete = false
  /// Whether it is asked for with GET, HEAD and POST.
  var takesBoth = false
  /// The role that it takes, of a token for all maps; without one it checks maps itself, and any token will do.
  var role: AccessRole?
  /// Whether it answers without a token.
  var isOpen = false
  /// Whether it reads or writes keys: then it waits for the cluster as they do.
  var concernsKeys = false
  /// Whether it answers with server-sent events.
  var isEventStream = false
  /// The longest body that it takes.
  var bodyLimit: @Sendable (Limits) -> Int = { _ in 64 << 10 }
  /// What to do with a longer one: a sentence behind a space.
  var advice: StaticString = ""
  /// Answers a request, at once or later.
  let serve: @Sendable (inout Core, Request) throws(Problem) -> Void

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
