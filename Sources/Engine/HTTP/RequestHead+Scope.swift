import Basics
import ServerWire
import Wire

extension RequestHead {
  /// The resource that the request's path names.
  @inline(always)
  func resource(_ bytes: UnsafePointer<UInt8>, _ endpoints: EndpointTable) -> Resource {
    Resource.route(UnsafeRawBufferPointer(start: bytes, slice: path), endpoints)
  }

  /// What the request may read or change.
  @inline(never)
  func scope(_ bytes: UnsafePointer<UInt8>, _ resource: Resource) -> RequestScope {
    let isRead: Bool = method == .get || method == .head
    switch resource {
    case .key: return isRead && !hasQuery ? .keyRead : .keys
    case .map where isRead: return asksForJob(bytes) ? .keys : .spanningRead
    case .map: return method == .put || method == .patch || method == .delete ? .spanningWrite : .keys
    // The operations of a batch are ordered one by one.
    case .endpoint(let endpoint) where endpoint.pointee.concernsKeys && endpoint.pointee.route != .batch:
      return isRead ? .spanningRead : method == .post ? .spanningWrite : .keys
    default: return .keys
    }
  }
}

extension BatchEntry {
  /// Makes the connection's later requests wait for this one, which may take several attempts. They would otherwise
  /// overtake it, and their unsent responses could hold the memory that its own needs.
  package func holdLaterRequests() { connection.pointee.barrier = .spanningWrite }
}
