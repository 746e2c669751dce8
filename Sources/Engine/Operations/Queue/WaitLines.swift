import Basics
import ServerWire
import Topology
import Wire

/// The order of the writes that wait for a lock or for a group's messages, at the owner.
///
/// A line holds places, not operations. When a waiter's turn comes, it is only told to send its write again. So nothing
/// is granted to a client that has gone. A waiter that does not return may be on a dead node, like others behind it.
/// All are then asked to return at once, so that dead waiters do not delay the line one after the other.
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
    /// Whether a place has lapsed since the line was last advanced.
    var hasLapse: Bool = false
    /// The time of its entry in `checks`.
    var checkTime: UInt64 = .max

    init(_ key: KeyRef, group: [UInt8]) {
      (map, self.key, self.group) = (
        Array(UnsafeRawBufferPointer(start: key.map, count: key.mapCount)), Array(key.name), group
      )
    }

    func first(now: UInt64) -> UInt64? {
      while let id: UInt64 = order.first, places[id]?.until ?? 0 <= now {
        if places.removeValue(forKey: order.removeFirst()) != nil { hasLapse = true }
      }
      return order.first
    }

    func removeLapsed(now: UInt64) {
      places = places.filter { $0.value.until > now }
      order = order.filter { places[$0] != nil }[...]
    }

    /// Ends a waiter's attempt at this time at the latest.
    func recall(_ id: UInt64, at time: UInt64, _ postponed: inout PostponedOperations) {
      guard let (token, until): (WaitToken, UInt64) = places[id] else { return }
      if time < postponed.find(token)?.pointee.deadline ?? 0 { postponed.postpone(token, to: time) }
      places[id]!.until = min(until, time + WaitLines.grace)
    }
  }

  /// When the first place of a key's line lapses.
  private typealias Check = (time: UInt64, hash: UInt64)

  /// By the hash of the key.
  private var lines: [UInt64: [Line]] = [:]
  private var changed: [UInt64] = []
  private var checks: MaxHeap<Check> = MaxHeap()
  /// How many more places and checks may be added before the outdated ones are removed.
  private var untilSweep: Int = 64

  /// Milliseconds for which a place is kept between two attempts.
  private static var grace: UInt64 { 1000 }

  /// Milliseconds after which the first waiter for a lock looks again. Plain puts and eviction do not notify a line.
  private static var lockInterval: UInt64 { 2000 }

  /// When `advance` is due (monotonic nanoseconds).
  private(set) var deadline: UInt64 = .max

  /// Has the lines of a key or log looked at in this turn.
  @inline(__always)
  mutating func noteChange(of hash: UInt64) {
    if !lines.isEmpty, changed.last != hash, lines[hash] != nil {
      changed.append(hash)
      deadline = 0
    }
  }

  mutating func noteOwnersChanged() { if !lines.isEmpty { (changed, deadline) = (lines.keys.sorted(), 0) } }

  private func line(_ key: KeyRef, _ group: [UInt8]) -> Line? {
    lines[key.hash]?.first { $0.group == group && $0.key.elementsEqual(key.name) }
  }

  /// Whether nobody has waited longer for a key.
  func isFirst(_ id: UInt64, for key: KeyRef, now: UInt64) -> Bool { line(key, [])?.first(now: now) ?? id == id }

  /// Gives a waiter the last place, unless it has one. Its attempt ends at `deadline`.
  mutating func join(_ id: UInt64, _ key: KeyRef, group: [UInt8], _ token: WaitToken, deadline: UInt64, now: UInt64) {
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
    for check in exchange(&checks, with: MaxHeap()).elements
    where lines[check.hash]?.contains(where: { $0.checkTime == check.time }) == true {
      checks.insert(check, by: >)
    }
  }

  /// Returns the attempts that are to end now, and shortens those whose turn comes before their deadline.
  mutating func advance(
    _ postponed: inout PostponedOperations, _ keyspace: borrowing Keyspace, _ shard: borrowing Shard
  ) -> [WaitToken] {
    var woken: [WaitToken] = []
    let now: UInt64 = shard.monotonicMilliseconds
    while changed.count < Turn.responses, checks.max?.time ?? .max <= now { changed.append(checks.popMax(by: >)!.hash) }
    for hash in exchange(&changed, with: []) {
      let waiting: [Line] = lines.removeValue(forKey: hash)?.filter { $0.first(now: now) != nil } ?? []
      let isOwner: Bool = shard.cluster.mayWrite(PartitionID(hash: hash))
      for line in waiting where !isOwner || line.hasLapse {
        line.removeLapsed(now: now)
        line.hasLapse = false
        for id in line.order { line.recall(id, at: now, &postponed) }
      }
      guard isOwner, !waiting.isEmpty else { continue }
      lines[hash] = waiting
      for line in waiting {
        let (first, delay): (UInt64, UInt64) = (line.order.first!, Self.delay(of: line, keyspace, shard))
        if delay == 0, postponed.find(line.places[first]!.token) != nil { woken.append(line.places[first]!.token) }
        line.recall(first, at: now + delay, &postponed)
        scheduleCheck(of: line, hash, at: line.places[first]!.until, now: now)
      }
    }
    if untilSweep <= 0 { sweep(now: now) }
    deadline = checks.max.map { $0.time * 1_000_000 } ?? .max
    return woken
  }

  /// Milliseconds until the turn of a line's first waiter.
  private static func delay(of line: Line, _ keyspace: borrowing Keyspace, _ shard: borrowing Shard) -> UInt64 {
    let time: UInt64 = line.map.withUnsafeBytes { map in
      line.key.withUnsafeBytes { keyspace.availableAt(KeyRef(map: map, key: $0), group: line.group, shard) }
    }
    return min(time - min(time, shard.wall), line.group.isEmpty ? lockInterval : 3_600_000)
  }

  private mutating func scheduleCheck(of line: Line, _ hash: UInt64, at time: UInt64, now: UInt64) {
    guard time < line.checkTime || line.checkTime <= now else { return }
    (line.checkTime, untilSweep) = (time, untilSweep - 1)
    checks.insert((time, hash), by: >)
  }
}
