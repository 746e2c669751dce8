import Basics
import Topology
import Wire

/// Requests to sync this shard's journal, from other members or from this node itself, until they are answered.
struct SyncRequests {
  struct Request {
    let part: Int
    let member: MemberSlot
    var end: LogEnd
  }

  /// Requests whose position is not in a batch yet, with their deadlines. At most one per partition and member.
  private var pending: [(request: Request, expiry: UInt64)] = []
  private var positions: [Int: Int] = [:]
  /// Replies that wait for the sync of their batch, in order.
  private var replies: [(request: Request, batch: UInt64)] = []

  /// Members repeat their requests, so they may be dropped after so many nanoseconds, or beyond this number.
  private static var lifetime: UInt64 { 1_000_000_000 }
  private static var maximumReplies: Int { 1 << 15 }

  var hasPending: Bool { !pending.isEmpty }
  var hasReplies: Bool { !replies.isEmpty }

  mutating func add(_ request: Request, now: UInt64) { add(request, expiry: now + Self.lifetime) }

  private mutating func add(_ request: Request, expiry: UInt64) {
    let key = request.part << 16 | Int(request.member)
    guard let position = positions[key] else {
      positions[key] = pending.count
      return pending.append((request, expiry))
    }
    // The earlier position stays, or a replica that is always a little behind would never reply.
    pending[position].request.end = min(pending[position].request.end, request.end)
  }

  /// Prepares the replies to the requests that the journal will satisfy once `batch` is synced.
  ///
  /// - Parameter write: writes a part's changes, and returns its last marker.
  /// - Returns: whether there are any.
  mutating func prepareReplies(batch: UInt64, now: UInt64, _ write: (Int) -> LogEnd?) -> Bool {
    let before = replies.count
    positions.removeAll(keepingCapacity: true)
    for (var request, expiry) in exchange(&pending, with: []) where now < expiry && replies.count < Self.maximumReplies
    {
      guard let marker = write(request.part), marker >= request.end else {
        add(request, expiry: expiry)
        continue
      }
      request.end = marker
      replies.append((request, batch))
    }
    return replies.count > before
  }

  mutating func takeReplies(synced: UInt64) -> [Request] {
    let ready = replies.prefix { $0.batch <= synced }.map(\.request)
    replies.removeFirst(ready.count)
    return ready
  }
}

/// Waits until a quorum of a partition's disk set has a position of its log on disk.
///
/// A cold start chooses the saved copy with the highest `LogEnd`, and that one has every committed record up to it. So
/// the members' ends can be compared without regard to who owns the partition.
struct SyncWaiters {
  struct Waiter {
    /// `.none` if a saved copy that this node no longer holds waits to be deleted.
    let token: WaitToken
    let end: LogEnd
    var concern = WriteConcern.majority
  }

  private struct Partition {
    var waiters: [Waiter] = []
    var synced: [(member: MemberSlot, end: LogEnd)] = []
    /// The version of the entry that the slots refer to.
    var version: UInt32 = 0
  }

  private var partitions: [Partition]
  /// Parts that have waiters, those whose members are to be asked, and those that have new replies.
  private(set) var waiting = PartitionSet()
  var unasked = PartitionSet()
  var changed = PartitionSet()

  init(parts: Int) { partitions = Array(repeating: Partition(), count: parts) }

  mutating func add(_ waiter: Waiter, _ part: Int) {
    partitions[part].waiters.append(waiter)
    waiting.insert(part)
    unasked.insert(part)
  }

  /// The position that a member has to be asked for; nil if it has synced all that is awaited.
  func wanted(_ part: Int, from member: MemberSlot) -> LogEnd? {
    guard let end = partitions[part].waiters.last?.end else { return nil }
    return partitions[part].synced.contains { $0.member == member && $0.end >= end } ? nil : end
  }

  mutating func noteSynced(_ end: LogEnd, by member: MemberSlot, _ part: Int, version: UInt32) {
    guard waiting.contains(part) else { return }
    forgetReplies(part, before: version)
    partitions[part].synced.removeAll { $0.member == member }
    partitions[part].synced.append((member, end))
    changed.insert(part)
  }

  private mutating func forgetReplies(_ part: Int, before version: UInt32) {
    if exchange(&partitions[part].version, with: version) != version { partitions[part].synced = [] }
  }

  /// Removes the waiters for which `isDone` holds, given the members of the synced set that have their position.
  mutating func settle(_ part: Int, _ entry: PartitionEntry, _ isDone: (Waiter, _ disks: SlotList) -> Bool) {
    forgetReplies(part, before: entry.version)
    do {
      let synced = partitions[part].synced
      partitions[part].waiters.removeAll { waiter in
        isDone(waiter, entry.synced.filter { slot in synced.contains { $0.member == slot && $0.end >= waiter.end } })
      }
    }
    guard partitions[part].waiters.isEmpty else { return }
    partitions[part].synced.removeAll(keepingCapacity: true)
    waiting.remove(part)
  }
}
