import Wire

/// Finds the clients that send many ordinary idempotency keys or open many sessions, so that owners can refuse those
/// first.
///
/// Each host and each connection has a leaky bucket, chosen by a hash. Clients may share a bucket by chance.
package struct KeyRateMeter {
  /// When each bucket is empty, in monotonic milliseconds.
  private var emptyTimes: [UInt64] = []

  private static var bucketBits: Int { 11 }
  /// A client is busy after a burst of 300 keys, or at more than 10 per second.
  private static var interval: UInt64 { 100 }
  private static var burst: UInt64 { 300 * interval }

  /// Counts a write, unless it has no key or continues a session.
  @inline(__always)
  package mutating func rate(of key: UnsafeRawBufferPointer, from client: PeerAddress, now: UInt64) -> KeyRate {
    key.isEmpty || SessionKey(key)?.opensSession == false ? .low : count(client, now: now)
  }

  private mutating func count(_ client: PeerAddress, now: UInt64) -> KeyRate {
    if emptyTimes.isEmpty { emptyTimes = [UInt64](repeating: 0, count: 1 << Self.bucketBits) }
    let host: UInt64 = client.high &* 31 &+ client.low
    let isHostBusy: Bool = fill(host, now: now)
    let isConnectionBusy: Bool = fill(~host &+ UInt64(client.port) << 32, now: now)
    return !isHostBusy ? .low : isConnectionBusy ? .busyConnection : .busyHost
  }

  /// Returns whether the bucket overflows.
  private mutating func fill(_ id: UInt64, now: UInt64) -> Bool {
    let bucket: Int = Int((id &* 0x9E37_79B9_7F4A_7C15) >> (64 - Self.bucketBits))
    emptyTimes[bucket] = min(max(emptyTimes[bucket], now) + Self.interval, now + 2 * Self.burst)
    return emptyTimes[bucket] > now + Self.burst
  }
}
