import Basics
import ServerWire
import Topology
import Wire

/// Replicates a core's partitions, as owner or follower, independently of connections and responses.
///
/// It reports frames to send and writes that became durable in `events`, which the core handles after each call.
struct Replicator: ~Copyable {
  enum Event {
    /// An unsealed REPLICATE frame. Its page must be returned to `Shard.pages`.
    case frame(MemberSlot, page: UnsafeMutableRawPointer, length: Int, sections: Int)
    case longRecord(MemberSlot, OutgoingRecord)
    /// The token's wait is over: a write is on enough nodes, a read is confirmed, or cached copies are invalidated.
    case durable(WaitToken)
    /// The token's wait cannot complete here, because the partition has a new owner.
    case deposed(WaitToken)
    /// The same for a read that the new owner may execute again.
    case readInterrupted(WaitToken)
    /// The partition's commit offset advanced.
    case committed(PartitionID)
    /// The partition has a new owner or epoch. `ownersChanged` follows once, after all partitions.
    case ownerChanged(PartitionID)
    case ownersChanged
    /// An owner permits this node to answer a write that it relayed.
    case granted(SectionView, MemberSlot)
    /// A delta, whose base may be in a request of the member's link.
    case delta(DeltaSection, MemberSlot)
    /// The copy of a cached key must be dropped.
    case invalidated(hash: UInt64)
    /// A member asks this node to sync its journal up to a position, or reports how far its own is synced.
    case journal(PartitionID, LogEnd, from: MemberSlot, isRequest: Bool)

    init(_ wait: DeposedWait) {
      let token = WaitToken(rawValue: wait.token)
      self = wait.isRepeatableRead ? .readInterrupted(token) : .deposed(token)
    }
  }

  private let anchor = Anchor()
  /// For use in this directory only. Other code reads `Shard.replicas`.
  var state = ReplicationState()
  var events = EventQueue<Event>()

  /// When the replicator next needs a turn (monotonic nanoseconds).
  @inline(__always) var deadline: UInt64 { state.deadline }
  /// This node's slot among the members.
  var ownSlot: MemberSlot? { state.slot }
  /// Writes that failovers have dropped on this core.
  var lostWrites: Int { Int(state.ledger.total) }

  func checkInvariants(_ shard: borrowing Shard) -> String? {
    guard events.isEmpty else { return "events of the replicator were not handled" }
    guard shard.replicas == UnsafePointer(state.parts) else { return "the shard sees other replicas" }
    return state.checkInvariants { shard.store.nextOffset(of: shard.partition($0)).previous }
  }

  // MARK: Members

  /// The number of member slots.
  @inline(__always) var slotCount: Int { state.peers.count }

  /// How many members have something to send, and their slots by position.
  @inline(__always) var activeCount: Int { state.activeSlots.count }
  @inline(__always) func activeSlot(_ position: Int) -> Int { state.activeSlots[position] }

  /// Sorts them by slot, starting with the member whose frame should be sent first.
  @inline(__always) mutating func orderActiveSlots() {
    guard activeCount > 1 else { return }
    let first = state.foremost
    state.activeSlots.sort { UInt(bitPattern: $0 &- first) < UInt(bitPattern: $1 &- first) }
  }

  /// Ends a turn's sending.
  @inline(__always) mutating func pruneActiveSlots() { state.pruneActiveSlots() }

  /// Whether `announce` is about to check the followers' timeouts, which needs the state of all links.
  @inline(__always) func isTickDue(now: UInt64) -> Bool { now >= state.nextTick }

  /// The member in a slot; nil for this node and for an empty slot.
  @inline(__always) func node(at slot: Int) -> NodeID? { slot < slotCount ? state.peers[slot]?.pointee.node : nil }

  func slot(of node: NodeID) -> MemberSlot? {
    state.peers.firstIndex { $0?.pointee.node == node }.map(MemberSlot.init)
  }

  /// The connection of a member's link, as of the last `setLink`; nil if it is down.
  @inline(__always) func linkSession(_ slot: Int) -> UInt64? {
    guard let peer = state.peers[slot], peer.pointee.isConnected else { return nil }
    return peer.pointee.session
  }

  /// Sets the number of unsent bytes on a member's link; nil if the link cannot send.
  ///
  /// - Parameter interleavedRecords: how many records the link still has to send in chunks.
  @inline(__always) mutating func setUnsent(_ bytes: Int?, interleavedRecords: Int, to slot: Int) {
    guard let peer = state.peers[slot] else { return }
    peer.pointee.unsent = bytes
    let sent = peer.pointee.interleaved.count &- interleavedRecords
    if sent > 0 { peer.pointee.interleaved.removeFirst(sent) }
    if bytes ?? 0 > 0 { state.activate(slot) }
    assert(!hasFrame(for: slot) || state.peers[slot]!.pointee.isActive, "a section was written without makeRoom")
  }

  /// See `Link.isCongested`.
  @inline(__always) mutating func setCongested(_ isCongested: Bool, _ slot: Int) {
    state.peers[slot]?.pointee.isCongested = isCongested
  }

  /// Whether sections for a member wait for `endFrame`.
  @inline(__always) func hasFrame(for slot: Int) -> Bool { state.peers[slot]?.pointee.writer.pointee.isEmpty == false }

  // MARK: Parts

  @inline(__always) func prefetchOwner(_ part: Int) { state.fetchOwner(part) }

  /// Whether a follower that must have the partition's writes is out of memory.
  mutating func hasShortCopy(_ part: Int) -> Bool { state[part].owner?.hasShortCopy == true }

  /// Schedules a partition to send at the end of this turn.
  mutating func touch(_ part: Int) { state.touch(part) }

  /// Notes that the next record of a partition could not be stored.
  mutating func noteFailure(_ reason: StallReason, _ part: Int) { state.noteFailure(reason, part) }

  /// The partitions' requests to the control plane; nil if they have not changed.
  @inline(__always)
  mutating func takePartitionRequests() -> [PartitionRequest]? {
    guard state.hasNewPartitionRequests else { return nil }
    return collectPartitionRequests()
  }

  @inline(never)
  private mutating func collectPartitionRequests() -> [PartitionRequest] {
    state.hasNewPartitionRequests = false
    return state.partitionRequests.sorted { $0.key < $1.key }.map(\.value)
  }

  /// Whether `reviewProgress` is due.
  @inline(__always) func isReviewDue(now: UInt64) -> Bool { state.parts != nil && state.progress.isDue(now: now) }

  /// Counts stalled copies. Returns nil if this node is not a member.
  mutating func reviewProgress(_ shard: borrowing Shard) -> StallCounts? {
    guard let own = state.slot else { return nil }
    let isConnected = state.peers.map { $0?.pointee.isConnected == true }
    let isFull = shard.fullNodes.current(now: shard.monotonicMilliseconds).contains(shard.cluster.node)
    let parts = UnsafeBufferPointer(start: state.parts, count: state.count)
    return state.progress.review(parts, own: own, core: shard.index, isFull: isFull, now: shard.monotonic) {
      Int($0) < isConnected.count && isConnected[Int($0)]
    }
  }
}

/// A record whose value is sent from the log. Its segment is pinned until the core releases it.
struct OutgoingRecord {
  let record: RecordView
  /// The first offset that its section covers.
  let first: Offset
  let committed: Offset
  let epoch: Epoch
  let stream: UInt32
  let segment: UInt32
  let partition: PartitionID

  /// Bytes of its REPLICATE frame, which ends where the value starts.
  var frameLength: Int { FrameLayout.headCount + SectionLayout.appendCount + record.valueStart }

  func writeFrame(to frame: UnsafeMutableRawPointer, _ binding: FrameBinding) {
    SectionLayout.writeLong(record, from: first, partition, epoch, stream: stream, committed: committed, to: frame)
    FrameLayout.seal(frame, length: frameLength, .replicate, isLong: true, count: 1, id: 0, binding)
  }
}
