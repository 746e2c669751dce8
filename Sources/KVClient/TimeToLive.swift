import KVClientCore
import Wire

extension Duration {
  /// As the `ttl` of a write: the value never expires, even if its map has a default time to live.
  ///
  /// Touches, handlers, locks and map settings cannot express that. For them it is a hundred years.
  public static var never: Duration { .seconds(3_155_760_000) }
}

extension ClientTerms {
  /// Sets the time to live of the value that a write stores; nil for the map's default. Call it after setting `bounds`.
  mutating func setTimeToLive(_ ttl: Duration?) {
    guard let ttl else { return }
    if ttl == .never {
      bounds = bounds ?? FrameBounds()
      bounds?.isLasting = true
    } else {
      timeToLive = UInt64(max(1, ttl.milliseconds))
    }
  }
}
