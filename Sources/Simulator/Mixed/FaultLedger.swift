/// Derives what the cluster still promises from the injected faults and the operator's actions.
///
/// It has no access to any node, so the cluster's own state can never excuse a loss or an outage.
struct FaultLedger {
  let copies: Int
  let hasDisks: Bool
  /// Three nodes have been ready, and the operator has not reduced the cluster to one node since.
  private var isRedundant: Bool = false
  /// The time of the last crash, until the cluster is at full strength again.
  private var lastCrash: UInt64?
  /// Whether at most two established nodes were staying at that crash.
  private var crashedInPair: Bool = false
  /// When a process last died without a successor at its address, while the cluster may still count it as a member.
  private var lastUnprovenDeath: UInt64?
  /// Whether a leaver may have yielded before that crash. It then refuses an election of survivors.
  private var crashedAfterYield: Bool = false
  /// Whether a machine was removed since the cluster was last at full strength, and its data may have been needed.
  private var hasRemovedMachine: Bool = false
  /// Whether a disk was replaced that a restart may need for its quorum.
  private var hasReplacedNeededDisk: Bool = false
  /// When the crashes exceeded what the cluster promises to survive.
  private(set) var exceededAt: UInt64?
  /// The cluster's age when all its clocks first stood still, and for how long they have stood still in total.
  private(set) var standstill: (age: UInt64, duration: UInt64)?

  /// How long a healthy cluster of three may take to remove a silent member: `evictAfter` and a margin.
  static let removalTime: UInt64 = 40 * World.second
  /// How long a leaver beside a crashed member may take to yield: ten seconds and a margin.
  static let yieldTime: UInt64 = 20 * World.second

  init(copies: Int, hasDisks: Bool) { (self.copies, self.hasDisks) = (copies, hasDisks) }

  /// Whether a crash at this moment must lose nothing.
  var toleratesCrash: Bool { isRedundant && lastCrash == nil && exceededAt == nil }

  /// Whether a confirmed write must still exist.
  func promises(synced isSynced: Bool) -> Bool { exceededAt == nil || isSynced && !hasRemovedMachine }

  /// Whether the cluster may wait for `kvd recover`: if nothing proves the death of a node that it needs, or if a
  /// node crashed after a yield.
  ///
  /// - Parameter size: the number of nodes that the operator wants.
  func permitsRecovery(size: Int) -> Bool {
    if crashedAfterYield || hasReplacedNeededDisk { return true }
    guard exceededAt == nil else { return hasRemovedMachine || lastUnprovenDeath != nil }
    return lastUnprovenDeath != nil && (crashedInPair || size <= 2)
  }

  /// Whether a rival may have run for longer than the cluster, within the second to which ages are compared. Nodes
  /// cannot tell a pause of all their machines from a step of the wall clock.
  var mayRivalBeOlder: Bool { standstill.map { $0.duration + World.second >= $0.age } ?? false }

  /// The monotonic clock of every staying node with the data has stood still for `duration` more.
  mutating func recordStandstill(for duration: UInt64, age: UInt64) {
    standstill = (standstill?.age ?? age, (standstill?.duration ?? 0) + duration)
  }

  /// All nodes that the operator wants are ready, no others are running, and no fault is active.
  mutating func recordFullStrength(size: Int, now: UInt64) {
    guard exceededAt == nil else { return }
    (lastCrash, crashedInPair, crashedAfterYield, hasRemovedMachine) = (nil, false, false, false)
    if size >= 3, copies > 1 { isRedundant = true }
    guard let death: UInt64 = lastUnprovenDeath else { return }
    // A smaller cluster keeps its silent members.
    lastUnprovenDeath = size < 3 ? now : now < death + FaultLedger.removalTime ? death : nil
  }

  /// - Parameter staying: the nodes that have been ready and were not told to stop.
  mutating func recordSignal(staying: Int) { if staying <= 1 { isRedundant = false } }

  /// `kvd recover` may lower the write floor.
  mutating func recordRecovery() { isRedundant = false }

  /// - Parameter staying: as for `recordSignal`, just before the crash.
  mutating func recordCrash(staying: Int, now: UInt64) {
    if !toleratesCrash { exceededAt = exceededAt ?? now }
    (lastCrash, crashedInPair) = (now, staying <= 2)
  }

  /// The last crash hit a staying node while another node was leaving.
  ///
  /// - Parameter faultDuration: for how long other faults had been active without a break.
  mutating func recordLeaverAtCrash(faultDuration: UInt64) {
    if !hasDisks, crashedInPair, faultDuration >= 10 * World.second { crashedAfterYield = true }
  }

  /// SIGKILL ends a drain. That is a crash, unless the node has had the time to yield beside a crashed member.
  ///
  /// - Parameter quietSince: since when no other fault has been active.
  mutating func recordDrainTimeout(staying: Int, quietSince: UInt64, now: UInt64) {
    if let lastCrash, !hasDisks, !crashedInPair, now >= max(lastCrash, quietSince) + FaultLedger.yieldTime { return }
    recordCrash(staying: staying, now: now)
  }

  /// One disk is replaced by an empty one after a power failure. No synced write may be lost by that.
  ///
  /// - Parameter isMinority: whether at least three nodes were ready and undisturbed.
  mutating func recordReplacedDisk(isMinority: Bool) { if !isMinority { hasReplacedNeededDisk = true } }

  /// No process will run at an address again.
  mutating func recordRemoval(wasOrderly: Bool, now: UInt64) {
    // An orderly exit means that other disks have taken over.
    if !wasOrderly || !hasDisks { hasRemovedMachine = true }
    if !wasOrderly { lastUnprovenDeath = now }
  }
}
