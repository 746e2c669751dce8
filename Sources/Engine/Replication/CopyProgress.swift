import Topology
import Wire

/// Why a copy of a partition makes no progress. The names are label values of a metric.
package enum StallReason: UInt8, CaseIterable, BitwiseCopyable {
  /// There is no memory for the next record.
  case memory
  /// The store rejects the next record for another reason.
  case refused
  /// The link to the owner is down.
  case link
  /// The partition has no owner.
  case ownerless
  /// The owner is connected, but sends no records and doesn't add the copy to the synced set.
  case silent

  init(_ error: StoreError) { self = error == .full ? .memory : .refused }
}

/// A record that could not be stored. Sent to the partition's core by the core that received the record.
struct CopyFailure: BitwiseCopyable {
  let partition: UInt16
  let reason: StallReason
}

/// Numbers of stalled copies by reason. Cores exchange these.
package struct StallCounts: Equatable, BitwiseCopyable {
  /// The core that counted them.
  package var core: UInt16 = 0
  private var counts = SIMD8<UInt16>()
  /// By reason, the owner of one of the partitions.
  private var owners = SIMD8<UInt16>()

  package init(core: Int = 0) { self.core = UInt16(core) }

  /// The number of copies that are stalled for a reason.
  package subscript(reason: StallReason) -> Int { Int(counts[Int(reason.rawValue)]) }

  /// The owner of one of the partitions that are stalled for this reason.
  package func owner(_ reason: StallReason) -> MemberSlot { owners[Int(reason.rawValue)] }

  /// Counts stalled copies, and records an owner of one of them.
  package mutating func add(_ count: Int, _ reason: StallReason, owner: MemberSlot) {
    guard count > 0 else { return }
    counts[Int(reason.rawValue)] += UInt16(count)
    owners[Int(reason.rawValue)] = owner
  }
}

/// Finds the copies on one core that should advance and don't: those that the node should hold and that are not in the
/// synced set, and those that fail to store a record.
package struct CopyProgress {
  private struct Copy {
    /// The end of its log, and since when it has been there.
    var last: Offset
    var since: UInt64
    /// Why the next record could not be stored, and when that happened last.
    var failure: (reason: StallReason, time: UInt64)?
  }

  /// By partition of this core.
  private var copies: [Int: Copy] = [:]
  /// By owner, when any watched copy of its partitions last advanced. Partitions take turns, so on a slow link a copy
  /// can wait long for its own.
  private var advanced: [MemberSlot: UInt64] = [:]
  /// Nanoseconds for which copies have been reviewed. Time during which the process was suspended is left out.
  private var time: UInt64 = 0
  private var reviewedAt: UInt64?

  /// Nanoseconds without progress after which a copy is stalled.
  package static var timeout: UInt64 { 10_000_000_000 }
  /// Nanoseconds between two reviews.
  static var interval: UInt64 { 500_000_000 }

  /// Whether it is time for `review`. The ticks of replication make a turn often enough.
  @inline(__always) func isDue(now: UInt64) -> Bool { now >= (reviewedAt ?? 0) + CopyProgress.interval }

  /// Notes that the record after `last` could not be stored.
  mutating func noteFailure(_ reason: StallReason, _ part: Int, last: Offset) {
    if copies[part]?.last != last { copies[part] = Copy(last: last, since: time) }
    copies[part]!.failure = (reason, time)
  }

  /// Whether the record after `last` was refused for lack of memory.
  func lacksMemory(_ part: Int, last: Offset) -> Bool {
    copies[part].map { $0.last == last && $0.failure?.reason == .memory } ?? false
  }

  /// Reviews all partitions of a core, and counts the stalled copies.
  ///
  /// - Parameter isFull: whether any core of the node is known to be out of memory.
  mutating func review(
    _ parts: UnsafeBufferPointer<PartitionReplication>, own: MemberSlot, core: Int, isFull: Bool, now: UInt64,
    isConnected: (MemberSlot) -> Bool
  ) -> StallCounts {
    time += min(now - (reviewedAt ?? now), 4 * CopyProgress.interval)
    reviewedAt = now
    for part in parts.indices { update(part, parts.baseAddress! + part, own: own) }
    var counts = StallCounts(core: core)
    // An owner sends little while records stay unacknowledged, so one copy that fails holds up those behind it.
    let failure = copies.values.compactMap { $0.failure?.reason }.min { $0.rawValue < $1.rawValue }
    let otherReason = isFull ? .memory : failure ?? .silent
    for part in copies.keys.sorted() where time - copies[part]!.since >= CopyProgress.timeout {
      guard parts[part].entry.isActive, let owner = parts[part].entry.owner else {
        counts.add(1, .ownerless, owner: 0)
        continue
      }
      if !isConnected(owner) {
        counts.add(1, .link, owner: owner)
      } else if let failure = copies[part]!.failure {
        counts.add(1, failure.reason, owner: owner)
      } else if time - (advanced[owner] ?? 0) >= CopyProgress.timeout {
        counts.add(1, otherReason, owner: owner)
      }
    }
    return counts
  }

  private mutating func update(_ part: Int, _ copy: UnsafePointer<PartitionReplication>, own: MemberSlot) {
    let last = copy.pointee.replica.last
    let known = copies.isEmpty ? nil : copies[part]
    // The owner repeats a record every second. If it stops, the record was taken back by a failover.
    let isFailing = known?.last == last && known?.failure.map { time - $0.time < CopyProgress.timeout } == true
    guard copy.pointee.entry.synced.contains(own) ? isFailing : copy.pointee.entry.replicas.contains(own) else {
      if known != nil { copies[part] = nil }
      return
    }
    guard known?.last != last else { return }
    copies[part] = Copy(last: last, since: time)
    if known != nil, let owner = copy.pointee.entry.owner { advanced[owner] = time }
  }
}
