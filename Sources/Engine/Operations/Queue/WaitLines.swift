import Basics
import ServerWire
import Topology
import Wire

/// The order of the writes that wait for a lock or for a group's messages, at the owner.
///
/// A line holds places, not operations. When a waiter's turn comes, it is only told to send its write again. So nothing
/// is granted to a client that has gone.
struct WaitLines {
  /// The waiters for one key, or for one group of a log.
  private final class Line {
    let map: [UInt8]
    let key: [UInt8]
    let group: [UInt8]
    /// By `Operation.waiterID`: the pending attempt, and when the place lapses (monotonic milliseconds).
    var places: [UInt64: (token: WaitToken, until: UInt64)] = [:]
    /// Oldest first. It may still name waiters that have left.
    var order: ArraySlice<UInt64> = []

    init(_ key: KeyRef, group: [UInt8]) {
      (map, self.key, self.group) = (
        Array(UnsafeRawBufferPointer(start: key.map, count: key.mapCount)), Array(key.name), group
      )
    }

    func first(now: UInt64) -> UInt64? {
      while let id: UInt64 = order.first, places[id]?.until ?? 0 <= now { places[order.removeFirst()] = nil }
      return order.first
    }

    func removeLapsed(now: UInt64) {
      places = places.filter { $0.value.until > now }
      order = order.filter { places[$0] != nil }[...]
    }
  }

  /// By the hash of the key.
  private var lines: [UInt64: [Line]] = [:]
  private var changed: [UInt64] = []
  /// How many more places may be taken before the lapsed ones are removed.
  private var untilSweep: Int = 64

  /// Milliseconds for which a place is kept between two attempts.
  private static var grace: UInt64 { 1000 }

  @inline(__always) var hasChanges: Bool { !changed.isEmpty }

  /// Has the lines of a key or log looked at in this turn.
  @inline(__always)
  mutating func noteChange(of hash: UInt64) {
    if !lines.isEmpty, changed.last != hash, lines[hash] != nil { changed.append(hash) }
  }

  mutating func noteOwnersChanged() { changed = lines.keys.sorted() }

  private func line(_ key: KeyRef, _ group: [UInt8]) -> Line? {
    lines[key.hash]?.first { $0.group == group && $0.key.elementsEqual(key.name) }
  }

  /// Whether nobody has waited longer for a key.
  func isFirst(_ id: UInt64, for key: KeyRef, now: UInt64) -> Bool { line(key, [])?.first(now: now) ?? id == id }

  /// Gives a waiter the last place, unless it has one. Its attempt ends at `deadline`.
  mutating func join(_ id: UInt64, _ key: KeyRef, group: [UInt8], _ token: WaitToken, deadline: UInt64, now: UInt64) {
    if untilSweep == 0 { sweep(now: now) }
    if line(key, group) == nil { lines[key.hash, default: []].append(Line(key, group: group)) }
    let line: Line = line(key, group)!
    if line.places.updateValue((token, deadline + Self.grace), forKey: id) == nil {
      line.order.append(id)
      untilSweep -= 1
    }
    noteChange(of: key.hash)
  }

  mutating func leave(_ id: UInt64, _ key: KeyRef, group: [UInt8]) {
    line(key, group)?.places[id] = nil
    noteChange(of: key.hash)
  }

  private mutating func sweep(now: UInt64) {
    for line in lines.values.joined() { line.removeLapsed(now: now) }
    lines = lines.mapValues { $0.filter { !$0.places.isEmpty } }.filter { !$0.value.isEmpty }
    untilSweep = lines.values.joined().reduce(64) { $0 + $1.places.count }
  }

  /// Returns the attempts that are to end now, and shortens those whose turn comes before their deadline.
  mutating func advance(
    _ postponed: inout PostponedOperations, _ keyspace: borrowing Keyspace, _ shard: borrowing Shard
  ) -> [WaitToken] {
    var woken: [WaitToken] = []
    let now: UInt64 = shard.monotonicMilliseconds
    for hash in exchange(&changed, with: []) {
      let waiting: [Line] = lines.removeValue(forKey: hash)?.filter { $0.first(now: now) != nil } ?? []
      guard shard.cluster.mayWrite(PartitionID(hash: hash)), !waiting.isEmpty else {
        for line in waiting {
          for place in line.order.compactMap({ line.places[$0] }) { postponed.postpone(place.token, to: now) }
        }
        continue
      }
      lines[hash] = waiting
      for line in waiting {
        let time: UInt64 = line.map.withUnsafeBytes { map in
          line.key.withUnsafeBytes { keyspace.availableAt(KeyRef(map: map, key: $0), group: line.group, shard) }
        }
        var turn: UInt64 = now + min(time - min(time, shard.wall), 3_600_000)
        // The second waiter's turn comes if the first one does not return.
        for id in line.order.lazy.filter({ line.places[$0] != nil }).prefix(2) {
          let (token, until): (WaitToken, UInt64) = line.places[id]!
          if let deadline: UInt64 = postponed.find(token)?.pointee.deadline, turn < deadline {
            if turn <= now { woken.append(token) } else { postponed.postpone(token, to: turn) }
            line.places[id]!.until = min(until, turn + Self.grace)
          }
          turn = max(turn, line.places[id]!.until)
        }
      }
    }
    return woken
  }
}
