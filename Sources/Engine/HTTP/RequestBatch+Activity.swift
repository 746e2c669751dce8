import Basics
import ServerWire
import Wire

extension Shard {
  /// Records a slow or failed HTTP request that is answered without a gap.
  @inline(never)
  mutating func record(
    _ result: OperationResult, of request: UnsafePointer<BatchEntry>, in batch: borrowing RequestBatch
  ) {
    let (entry, first) = (request.pointee, UnsafePointer(batch.entries))
    // Requests on the fast path have an operation in the batch, but no path.
    let isInBatch = entry.path.isEmpty && (first..<first + RequestBatch.capacity).contains(request)
    let key = isInBatch ? batch.operations[request - first].key : nil
    var route = entry.route
    if route == .other, !entry.path.isEmpty { route = entry.method.route }
    record(result, route, nanoseconds: monotonic &- entry.started, on: entry.connection) {
      key.map(RequestTarget.init) ?? entry.withKey(RequestTarget.init) ?? RequestTarget()
    }
  }
}

extension BatchEntry {
  /// Calls `body` with the key, map or log in the request's path; returns nil if there is none.
  func withKey<Value>(_ body: (KeyRef) -> Value) -> Value? {
    guard !path.isEmpty, route != .status, route != .metrics, route != .batch else { return nil }
    switch Resource.route(path, EndpointTable()) {
    case .map(let name): return body(.wholeMap(name))
    case .log(let name, _, _) where !name.isEmpty: return body(.log(name, hash: 0))
    case .key(let map, let key) where !key.isEmpty:
      return withUnsafeTemporaryAllocation(of: UInt8.self, capacity: key.count) { buffer in
        let decoded = buffer.baseAddress!
        let count = Text.decodePercent(key.baseAddress!.assumingMemoryBound(to: UInt8.self), key.count, into: decoded)
        let name = KeyRef.wholeMap(map)
        return body(KeyRef(map: name.map, mapCount: name.mapCount, key: decoded, keyCount: max(0, count), hash: 0))
      }
    default: return nil
    }
  }
}

extension HTTPMethod {
  /// The closest route for a request that was rejected before it got one.
  fileprivate var route: Route {
    switch self {
    case .get, .head: .get
    case .put: .put
    case .delete: .delete
    case .patch: .patch
    case .post, .options: .other
    }
  }
}
