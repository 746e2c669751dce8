import Basics
import Wire

/// Relayed writes that their partition's previous owner has not answered yet.
///
/// `RelayBarriers` holds back the whole partition, so it waits only briefly, and not at all for an owner that is down.
/// A paused owner can still return such a write, which then goes to the new owner. Later operations on the same key
/// must not overtake it, so they wait until it is answered or its link is given up.
struct StrandedWrites {
  private struct Entry {
    var tokens: [WaitToken] = []
    /// When waiting ends even without a reply, in monotonic milliseconds.
    var deadline: UInt64 = 0
  }

  /// By `identity`.
  private var entries: [UInt64: Entry] = [:]

  @inline(__always) var isEmpty: Bool { entries.isEmpty }

  /// All keys of an atomic map count as one, because a batch names only its first.
  private static func identity(of key: KeyRef) -> UInt64 { key.isAtomic ? UInt64(key.partition.rawValue) : key.hash }

  func contains(_ key: KeyRef) -> Bool { entries[Self.identity(of: key)] != nil }

  mutating func add(_ token: WaitToken, _ key: KeyRef, deadline: UInt64) {
    entries[Self.identity(of: key), default: Entry()].tokens.append(token)
    entries[Self.identity(of: key)]?.deadline = deadline
  }

  /// Removes the keys whose writes have all been answered or returned, or whose time is over. Returns whether there
  /// were any.
  mutating func removeFinished(_ postponed: borrowing PostponedOperations, now: UInt64) -> Bool {
    let finished: [UInt64] = entries.compactMap { identity, entry in
      let isPending: Bool = entry.tokens.reversed().contains { postponed.find($0)?.pointee.reason == .relay }
      return isPending && now < entry.deadline ? nil : identity
    }
    for identity in finished { entries[identity] = nil }
    return !finished.isEmpty
  }
}
