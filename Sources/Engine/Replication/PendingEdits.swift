import ServerWire
import Wire

/// The edits of a partition that some follower has yet to get, and which followers can rebuild them from a delta.
///
/// A stream leaves out records that were replaced, so a follower that lags may never get an edit's base. This is a
/// cache: an edit that it lacks is sent whole.
struct PendingEdits: Sendable {
  private struct Edit {
    let offset: Offset
    let base: Offset
    let prefix: Int32
    let suffix: Int32
    let runs: [Delta.Run]
    /// A bit for the index of each follower that was sent the base, and not yet the delta.
    var followers: UInt64
  }

  /// By ascending offset.
  private var edits: [Edit] = []

  static var capacity: Int { 256 }

  @inline(__always) var isEmpty: Bool { edits.isEmpty }

  /// Notes a new record. A follower that is past its base has that, since it was the key's value until now.
  mutating func add(_ delta: Delta, at offset: Offset, followers: [Follower]) {
    guard case .stored(let base) = delta.base, let slowest: Offset = followers.lazy.map(\.next).min() else { return }
    edits.removeFirst(edits.firstIndex { $0.offset >= slowest } ?? edits.count)
    if edits.count == Self.capacity { edits.removeFirst() }
    var holders: UInt64 = 0
    for index in followers.indices where followers[index].next > base { holders |= 1 << index }
    edits.append(
      Edit(
        offset: offset, base: base, prefix: Int32(delta.prefix), suffix: Int32(delta.suffix), runs: delta.runs,
        followers: holders))
  }

  func contains(_ offset: Offset) -> Bool { edits.contains { $0.offset == offset } }

  /// Whether a record is worth sending although it was replaced: it is a delta, and the base of another.
  func isIntermediate(_ offset: Offset, for follower: Int) -> Bool {
    position(of: offset, for: follower) != nil && edits.contains { $0.base == offset }
  }

  /// Returns a delta only once, so that a follower that fails to apply it gets the whole record.
  mutating func take(_ offset: Offset, for follower: Int) -> Delta? {
    guard let index: Int = position(of: offset, for: follower) else { return nil }
    edits[index].followers &= ~(1 << follower)
    let edit: Edit = edits[index]
    return Delta(base: .stored(edit.base), prefix: Int(edit.prefix), suffix: Int(edit.suffix), runs: edit.runs)
  }

  mutating func noteSent(_ offset: Offset, to follower: Int) {
    if let index: Int = edits.firstIndex(where: { $0.base == offset }) { edits[index].followers |= 1 << follower }
  }

  /// A follower's stream starts again, and it has no record from `next` on.
  mutating func restart(_ follower: Int, at next: Offset) {
    for index in edits.indices where edits[index].base >= next { edits[index].followers &= ~(1 << follower) }
  }

  private func position(of offset: Offset, for follower: Int) -> Int? {
    edits.firstIndex { $0.offset == offset && $0.followers & 1 << follower != 0 }
  }
}
