/// Remembers which keys a client of frames has written. Any write may be relayed or have to wait, even one to this
/// node's partition. While it is unanswered, a read of its key must therefore follow it to the owner.
///
/// Keys share buckets, so a few other reads go to their owners too.
struct RelayedWrites {
  /// By the key's hash: the id of the last request with such a write. Empty until there is one.
  private var requests: [UInt64] = []

  private static var bucketCount: Int { 512 }

  @inline(__always) var isEmpty: Bool { requests.isEmpty }

  mutating func note(_ hash: UInt64, request: UInt64) {
    if requests.isEmpty { requests = [UInt64](repeating: 0, count: Self.bucketCount) }
    requests[Self.bucket(hash)] = request
  }

  /// The last request that may have written the key; 0 if none has.
  func lastRequest(_ hash: UInt64) -> UInt64 { requests[Self.bucket(hash)] }

  @inline(__always) private static func bucket(_ hash: UInt64) -> Int { Int(hash &>> 16 & UInt64(bucketCount &- 1)) }
}
