/// Holds the frames for other nodes back while more input is already waiting, so that one send carries those of
/// several turns. Like TCP_CORK, but it never waits for input that has not arrived.
///
/// A link that sends something anyway, such as a reply or a full frame, is not held.
struct LinkCork {
  /// Whether this turn may hold frames.
  private var isOn = false
  /// Whether it has done so. Then the next turn is due at once.
  private(set) var isHolding = false
  /// The turns before this one that held frames, in a row.
  private var heldTurns = 0

  /// The longest delay, in turns.
  static var mostTurns: Int { 2 }

  /// Call before a turn sends its frames.
  @inline(__always)
  mutating func begin(hasMoreInput: Bool) {
    heldTurns = isHolding ? heldTurns &+ 1 : 0
    (isOn, isHolding) = (hasMoreInput && heldTurns < Self.mostTurns, false)
  }

  /// Whether the frames that are ready for a link's connection wait for the next turn.
  @inline(__always)
  mutating func holds(framesFor connection: UnsafeMutablePointer<Connection>?) -> Bool {
    guard isOn, connection?.pointee.isDirty == false else { return false }
    isHolding = true
    return true
  }
}
