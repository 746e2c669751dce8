/// The throughput of a link in bytes per second, averaged over about a second. Times are monotonic milliseconds.
struct LinkRate {
  private var sent: Int = 0
  private var received: Int = 0
  private var updatedAt: UInt64 = 0

  /// Takes the bytes since the last update.
  mutating func update(_ traffic: (sent: Int, received: Int), now: UInt64) {
    let period: Int = 1000 + Int(now - updatedAt)
    (sent, received) = ((sent + traffic.sent) * 1000 / period, (received + traffic.received) * 1000 / period)
    updatedAt = now
  }

  /// A link without updates is idle. Only `received` is exact: what is sent counts at once, and may take long to leave.
  func value(now: UInt64) -> (sent: Int, received: Int) { now < updatedAt + 2000 ? (sent, received) : (0, 0) }
}
