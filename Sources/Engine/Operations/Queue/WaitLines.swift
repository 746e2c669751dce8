import Basics
import ServerWire
import Topology
import Wire

/// The order of the writes that wait for a lock or for a group's messages, at the owner.
///
/// A line holds places, not operations. When a waiter's turn comes, it is only told to send its write again. So nothing
/// is granted to a client that has gone. Times are monotonic milliseconds.
struct WaitLines {
  /// When the first place of a key's line lapses.
  private typealias Check = (time: UInt64, hash: UInt64)

  /// By the hash of the key.
  private var lines: [UInt64: [WaitLine]] = [:]
  private var changed: [UInt64] = []
  private var checks: MaxHeap<Check> = MaxHeap()
  /// Eviction, atomic batches and the fast path of puts do not call `noteChange`. So the locks are also polled in turn,
  /// at a rate that does not depend on their number.
  private var locks: ArraySlice<UInt64> = []
  private var polledLocks: Set<UInt64> = []
  private var nextPoll: UInt64 = 0
  /// How many more attempts and checks may be added before the outdated ones are removed.
  private var untilSweep: Int = 64
  /// When `advance` is due (monotonic nanoseconds).
  private(set) var deadline: UInt64 = .max

  /// 250 locks per second.
  private static var pollInterval: UInt64 { 64 }
  private static var locksPerPoll: Int { 16 }

  /// Has the lines of a key or log looked at in this turn.
  @inline(__always)
  mutating func noteChange(of hash: UInt64) {
    guard !lines.isEmpty, changed.last != hash, lines[hash] != nil else { return }
    changed.append(hash)
    deadline = 0
  }

  mutating func noteOwnersChanged() { if !lines.isEmpty { (changed, deadline) = (lines.keys.sorted(), 0) } }

  private func line(_ key: KeyRef, _ group: [UInt8]) -> WaitLine? {
    lines[key.hash]?.first { $0.group == group && $0.key.elementsEqual(key.name) }
  }

  /// Whether nobody has waited longer for a key.
  func isFirst(_ id: UInt64, for key: KeyRef, now: UInt64) -> Bool { line(key, [])?.first(now: now) ?? id == id }

  /// Gives a waiter the last place, unless it has one. Its attempt ends at `deadline`.
  mutating func join(
    _ id: UInt64, _ key: KeyRef, group: [UInt8], _ token: WaitToken, deadline: UInt64,
    _ postponed: borrowing PostponedOperations
  ) {
    if line(key, group) == nil { lines[key.hash, default: []].append(WaitLine(key, group: group)) }
    line(key, group)!.join(id, token, deadline: deadline, postponed)
    if group.isEmpty, polledLocks.insert(key.hash).inserted { locks.append(key.hash) }
    untilSweep -= 1
    noteChange(of: key.hash)
  }

  mutating func leave(
    _ id: UInt64, _ key: KeyRef, group: [UInt8], now: UInt64, _ postponed: inout PostponedOperations
  ) {
    line(key, group)?.leave(id, now: now, &postponed)
    noteChange(of: key.hash)
  }

  /// Returns the attempts that are to end now, and shortens those whose turn comes before their deadline.
  mutating func advance(
    _ postponed: inout PostponedOperations, _ keyspace: borrowing Keyspace, _ shard: borrowing Shard
  ) -> [WaitToken] {
    var woken: [WaitToken] = []
    let now: UInt64 = shard.monotonicMilliseconds
    if untilSweep <= 0 { sweep(now: now) }
    while changed.count < Turn.responses, checks.max?.time ?? .max <= now { changed.append(checks.popMax(by: >)!.hash) }
    if now >= nextPoll { pollLocks(now: now) }
    for hash in exchange(&changed, with: []) {
      let waiting: [WaitLine] = lines.removeValue(forKey: hash)?.filter { $0.first(now: now) != nil } ?? []
      guard shard.cluster.mayWrite(PartitionID(hash: hash)), !waiting.isEmpty else {
        for line in waiting { line.recallAll(now: now, &postponed) }
        continue
      }
      lines[hash] = waiting
      for line in waiting {
        if line.continueRollCall(now: now, &postponed) { noteChange(of: hash) }
        let (first, delay): (UInt64, UInt64) = (line.first(now: now)!, Self.delay(of: line, keyspace, shard))
        if delay == 0 { woken += line.tokens(of: first) }
        scheduleCheck(of: line, hash, at: line.recall(first, at: now + delay, &postponed), now: now)
      }
    }
    let next: UInt64 = changed.isEmpty ? min(checks.max?.time ?? .max, locks.isEmpty ? .max : nextPoll) : 0
    deadline = next == .max ? .max : next * 1_000_000
    return woken
  }

  /// Milliseconds until the turn of a line's first waiter.
  private static func delay(of line: WaitLine, _ keyspace: borrowing Keyspace, _ shard: borrowing Shard) -> UInt64 {
    let time: UInt64 = line.map.withUnsafeBytes { map in
      line.key.withUnsafeBytes { keyspace.availableAt(KeyRef(map: map, key: $0), group: line.group, shard) }
    }
    return min(time - min(time, shard.wall), 3_600_000)
  }

  private mutating func scheduleCheck(of line: WaitLine, _ hash: UInt64, at time: UInt64, now: UInt64) {
    guard time < line.checkTime || line.checkTime <= now else { return }
    (line.checkTime, untilSweep) = (time, untilSweep - 1)
    checks.insert((time, hash), by: >)
  }

  private mutating func pollLocks(now: UInt64) {
    nextPoll = now + Self.pollInterval
    for _ in 0..<min(locks.count, Self.locksPerPoll) {
      let hash: UInt64 = locks.removeFirst()
      guard lines[hash] != nil else {
        polledLocks.remove(hash)
        continue
      }
      locks.append(hash)
      changed.append(hash)
    }
  }

  private mutating func sweep(now: UInt64) {
    for line in lines.values.joined() { line.compact(now: now) }
    lines = lines.mapValues { $0.filter { $0.count > 0 } }.filter { !$0.value.isEmpty }
    untilSweep = lines.values.joined().reduce(64) { $0 + $1.count }
    locks = locks.filter { lines[$0] != nil }[...]
    polledLocks = Set(locks)
    for check in exchange(&checks, with: MaxHeap()).elements
    where lines[check.hash]?.contains(where: { $0.checkTime == check.time }) == true {
      checks.insert(check, by: >)
    }
  }
}
