import Basics
import Wire

/// The waiters for one key, or for one group of a log. Times are monotonic milliseconds.
final class WaitLine {
  private struct Place {
    /// The pending attempts. A client that retries a request may have several.
    var tokens: [WaitToken]
    /// When the place lapses.
    var until: UInt64
    /// Whether its waiter was recalled together with all others.
    var isInRollCall: Bool = false
  }

  let map: [UInt8]
  let key: [UInt8]
  /// Empty for a lock.
  let group: [UInt8]
  /// The time of its entry in the checks of `WaitLines`.
  var checkTime: UInt64 = .max
  /// By `Operation.waiterID`.
  private var places: [UInt64: Place] = [:]
  /// Oldest first. It may still name waiters that have left.
  private var order: ArraySlice<UInt64> = []
  /// The waiters that a roll call has yet to recall.
  private var rollCall: ArraySlice<UInt64> = []

  /// How long a place is kept between two attempts.
  private static var grace: UInt64 { 1000 }

  init(_ key: KeyRef, group: [UInt8]) {
    (map, self.key, self.group) = (
      Array(UnsafeRawBufferPointer(start: key.map, count: key.mapCount)), Array(key.name), group
    )
  }

  var count: Int { places.count }

  /// The first waiter. One that has not returned may be on a dead node, like others behind it, and starts a roll call:
  /// all have to return at once, so that dead waiters do not delay the line one after the other.
  func first(now: UInt64) -> UInt64? {
    var hasLapse: Bool = false
    while let id: UInt64 = order.first, places[id]?.until ?? 0 <= now {
      if places.removeValue(forKey: order.removeFirst())?.isInRollCall == false { hasLapse = true }
    }
    if hasLapse { rollCall = order }
    return order.first
  }

  /// Adds an attempt that ends at `deadline`. A new waiter gets the last place.
  func join(_ id: UInt64, _ token: WaitToken, deadline: UInt64, _ postponed: borrowing PostponedOperations) {
    var place: Place = Place(tokens: [token], until: deadline + Self.grace)
    if places[id] == nil { order.append(id) }
    for earlier in places[id]?.tokens ?? [] {
      guard let end: UInt64 = postponed.find(earlier)?.pointee.deadline else { continue }
      place.tokens.append(earlier)
      place.until = max(place.until, end + Self.grace)
    }
    places[id] = place
  }

  /// Gives up a place, and ends the other attempts that shared it.
  func leave(_ id: UInt64, now: UInt64, _ postponed: inout PostponedOperations) {
    recall(id, at: now, &postponed)
    places[id] = nil
  }

  /// Ends a waiter's attempts at this time at the latest. Returns when its place lapses.
  @discardableResult
  func recall(_ id: UInt64, at time: UInt64, _ postponed: inout PostponedOperations) -> UInt64 {
    guard let place: Place = places[id] else { return 0 }
    for token in place.tokens where time < postponed.find(token)?.pointee.deadline ?? 0 {
      postponed.postpone(token, to: time)
    }
    let until: UInt64 = min(place.until, time + Self.grace)
    places[id]!.until = until
    return until
  }

  func recallAll(now: UInt64, _ postponed: inout PostponedOperations) {
    for id in order { recall(id, at: now, &postponed) }
  }

  /// Recalls the next waiters of a roll call. Returns whether any are left.
  func continueRollCall(now: UInt64, _ postponed: inout PostponedOperations) -> Bool {
    for _ in 0..<min(rollCall.count, Turn.responses) {
      let id: UInt64 = rollCall.removeFirst()
      recall(id, at: now, &postponed)
      places[id]?.isInRollCall = true
    }
    if rollCall.isEmpty { rollCall = [] }
    return !rollCall.isEmpty
  }

  func tokens(of id: UInt64) -> [WaitToken] { places[id]?.tokens ?? [] }

  /// Frees the memory of waiters that have left or lapsed.
  func compact(now: UInt64) {
    _ = first(now: now)
    places = places.filter { $0.value.until > now }
    order = order.filter { places[$0] != nil }[...]
  }
}
