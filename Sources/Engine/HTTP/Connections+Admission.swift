import Basics
import ServerWire
import Wire

// The memory that an HTTP request reserves. All functions return true if they have blocked the connection.
extension Connections {
  /// For a request of which `count` bytes have arrived, including its whole head.
  @inline(never)
  mutating func mustWait(
    _ connection: UnsafeMutablePointer<Connection>, _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>,
    _ count: Int, _ endpoints: EndpointTable, _ shard: inout Shard
  ) -> Bool {
    guard !head.pointee.chunked else { return false }
    let length: Int = head.pointee.contentLength
    if length <= count - Int(head.pointee.headCount) {
      return endpoints.isBatch(head, bytes)
        && mustWait(
          connection, request: (head, bytes), for: memory.estimate(ofBatch: length, shard.limits), in: .batches,
          isBrief: length <= Limits.smallBody, &shard)
    }
    // A shard receives values straight into its store.
    let isStored: Bool = head.pointee.method == .put && !shard.partitions.isEmpty
    return length > Limits.largeValue && !isStored
      && mustWait(
        connection, request: (head, bytes), for: min(length, memory.largestBodyClaim),
        in: endpoints.bodyPool(head, bytes), &shard)
  }

  /// For the next `count` bytes of a body.
  mutating func mustWait(
    _ connection: UnsafeMutablePointer<Connection>, _ body: UnsafeMutablePointer<BodyState>, _ count: Int,
    _ endpoints: EndpointTable, _ shard: inout Shard
  ) -> Bool {
    let bytes: UnsafePointer<UInt8> = UnsafePointer(body.pointee.headBytes.assumingMemoryBound(to: UInt8.self))
    let head: RequestHead = body.pointee.head
    return withUnsafePointer(to: head) { mustWait(connection, request: ($0, bytes), body, count, endpoints, &shard) }
  }

  private mutating func mustWait(
    _ connection: UnsafeMutablePointer<Connection>, request: Request, _ body: UnsafeMutablePointer<BodyState>,
    _ count: Int, _ endpoints: EndpointTable, _ shard: inout Shard
  ) -> Bool {
    let isChunked: Bool = body.pointee.head.chunked
    let length: Int = isChunked ? body.pointee.received + count : body.pointee.head.contentLength
    let isStored: Bool = body.pointee.staged != nil && !shard.partitions.isEmpty
    if length > Limits.largeValue, body.pointee.reservation.granted == 0, !isStored {
      let bytes: Int = min(isChunked ? min(body.pointee.limit.bytes, 1 << 20) : length, memory.largestBodyClaim)
      let pool: BufferPool = endpoints.bodyPool(request.head, request.bytes)
      if mustWait(connection, request: request, for: bytes, in: pool, &shard) { return true }
      memory.takeGrant(in: pool, for: .connection(connection.pointee.id), into: &body.pointee.reservation)
    }
    return (isChunked || count >= body.pointee.remaining)
      && endpoints.isBatch(request.head, request.bytes)
      && mustWait(
        connection, request: request, for: memory.estimate(ofBatch: length, shard.limits), in: .batches,
        isBrief: length <= Limits.smallBody, &shard)
  }

  private typealias Request = (head: UnsafePointer<RequestHead>, bytes: UnsafePointer<UInt8>)

  private mutating func mustWait(
    _ connection: UnsafeMutablePointer<Connection>, request: Request, for bytes: Int, in pool: BufferPool,
    isBrief: Bool = false, _ shard: inout Shard
  ) -> Bool {
    guard mustWait(connection, for: bytes, in: pool, isBrief: isBrief, &shard) else { return false }
    // An invalid query is refused after the wait.
    try? shard.readQuery(request.head, request.bytes) { shard, name, value in
      guard name.equals("timeout"), let timeout: UInt64 = value.asDuration, timeout < shard.limits.bodyTimeout else {
        return
      }
      memory.limitWait(of: .connection(connection.pointee.id), in: pool, to: shard.monotonicMilliseconds + timeout)
    }
    return true
  }
}

extension Connections {
  /// Requests that are gathered while `isShortOfChunks`. The first requests of many connections may share a batch.
  @inline(never)
  func batchCapacity(isFirst: Bool) -> Int {
    isFirst ? RequestBatch.capacity : min(RequestBatch.capacity, shareOfChunks)
  }
}

extension EndpointTable {
  /// The pool in which a request reserves memory for its body.
  func bodyPool(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) -> BufferPool {
    isBatch(head, bytes) ? .batchBodies : .bodies
  }

  fileprivate func isBatch(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) -> Bool {
    guard head.pointee.method == .post,
      case .endpoint(let endpoint) = Resource.route(.init(start: bytes, slice: head.pointee.path), self)
    else { return false }
    return endpoint.pointee.route == .batch
  }
}

extension RequestHead {
  /// Whether the request may take much memory or time: a large body, or anything below `/v1/` but maps and appends.
  /// A job without an answer counts too, since it pins its connection.
  @inline(__always)
  func isHeavy(_ bytes: UnsafePointer<UInt8>) -> Bool {
    if chunked || contentLength > Limits.largeValue { return true }
    if method == .post, hasQuery, Self.namesAnswer(UnsafeRawBufferPointer(start: bytes, slice: query)) { return true }
    let target = UnsafeRawBufferPointer(start: bytes, slice: path)
    return target.starts("/v1/") && !target.starts("/v1/maps/") && !(method == .post && target.starts("/v1/logs/"))
  }

  @inline(never)
  private static func namesAnswer(_ query: UnsafeRawBufferPointer) -> Bool {
    query.indices.contains { UnsafeRawBufferPointer(rebasing: query[$0...]).starts("answer=") }
  }
}
