import Basics
import ServerWire
import Wire

/// The fields of a log line, kept because the bytes of the request are gone when it is answered.
struct LoggedRequest {
  let method: HTTPMethod
  let path: [UInt8]
  let route: Route

  init(_ request: BatchEntry) {
    method = request.method
    path = [UInt8](request.path)
    route = request.route
  }

  /// Logs the request at level debug, and what it has changed as a second line.
  @inline(never)
  func log(_ result: OperationResult, on connection: ConnectionID, _ shard: inout Shard) {
    shard.log(.debug, "request", type: "HTTP") {
      $0.add("method", method.name.description)
      $0.add("path", utf8: path.span.bytes)
      $0.add(result, route, on: connection)
    }
    guard result.status.isSuccess, route == .put || route == .patch || route == .delete else { return }
    let node = shard.configuration.name
    shard.log(.debug, route == .delete ? "deleted" : "saved", type: route == .delete ? "DELETE" : "SAVE") {
      $0.add("from", node)
      addKey(to: &$0)
    }
  }

  private func addKey(to json: inout JSONWriter) {
    path.withUnsafeBytes { path in
      guard case .key(let map, let key) = Resource.route(path, EndpointTable()) else { return }
      if !map.isEmpty { json.add("map", utf8: map.bytes) }
      let decoded = [UInt8](unsafeUninitializedCapacity: key.count) { buffer, count in
        guard let encoded = key.baseAddress?.assumingMemoryBound(to: UInt8.self), !key.isEmpty else { return }
        count = max(0, Text.decodePercent(encoded, key.count, into: buffer.baseAddress!))
      }
      json.add("key", utf8: decoded.span.bytes)
    }
  }
}

extension JSONWriter {
  /// The last fields of a request's log line.
  mutating func add(_ result: OperationResult, _ route: Route, on connection: ConnectionID) {
    add("route", route.name.description)
    add("status", result.status.code)
    add("bytes", result.value.count)
    if result.hasRevision { add("revision", result.revision) }
    add("connection", connection.index)
  }
}

extension HTTPMethod {
  /// As it is written in a request.
  var name: StaticString {
    switch self {
    case .get: "GET"
    case .head: "HEAD"
    case .put: "PUT"
    case .post: "POST"
    case .delete: "DELETE"
    case .patch: "PATCH"
    case .options: "OPTIONS"
    }
  }
}
