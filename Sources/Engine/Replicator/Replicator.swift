import Wire

/// Replicates the partitions of a core, as their owner or as a follower. It knows no connection and no response.
///
/// It reports frames to send and writes that became durable in `events`, which the core handles after each call.
struct Replicator: ~Copyable {
  enum Event {
    /// A REPLICATE frame, yet to be sealed. Its page is to be returned to `Shard.pages`.
    case frame(MemberSlot, page: UnsafeMutableRawPointer, length: Int, sections: Int)
    case longRecord(MemberSlot, OutgoingRecord)
    /// What the token waits for has happened: a write is on enough nodes, a read is confirmed, or copies are gone.
    case durable(WaitToken)
    /// It won't be known here, because the partition has another owner.
    case deposed(WaitToken)
    /// A majority has more of the partition's log.
    case committed(PartitionID)
    /// The partition has another owner or epoch. `ownersChanged` follows once, after all partitions.
    case ownerChanged(PartitionID)
    case ownersChanged
    /// An owner permits this node to answer a write that it relayed.
    case granted(SectionView, MemberSlot)
    /// The copy of a cached key must be dropped.
    case invalidated(hash: UInt64)
  }

  private let anchor = Anchor()
  /// Only the files of this folder use it. Others read `Shard.replicas`.
  var state = ReplicationState()
  var events = EventQueue<Event>()

  /// When it wants a turn (monotonic nanoseconds).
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

  /// All slots of members. The frame to `firstSlot` should leave first.
  @inline(__always) var slotCount: Int { state.peers.count }
  @inline(__always) var firstSlot: Int { state.foremost }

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

  /// Tells how many bytes wait to be sent on a member's link; nil if it takes nothing.
  @inline(__always) mutating func setUnsent(_ bytes: Int?, to slot: Int) { state.peers[slot]?.pointee.unsent = bytes }

  /// Whether sections for a member wait for `endFrame`.
  @inline(__always) func hasFrame(for slot: Int) -> Bool { state.peers[slot]?.pointee.writer.pointee.isEmpty == false }

  // MARK: Parts

  @inline(__always) func prefetchOwner(_ part: Int) { state.fetchOwner(part) }

  /// Whether a follower that must have the partition's writes is out of memory.
  mutating func hasShortCopy(_ part: Int) -> Bool { state[part].owner?.hasShortCopy == true }

  /// Has a partition send what it can at the end of this turn.
  mutating func touch(_ part: Int) { state.touch(part) }

  /// Notes that the next record of a partition could not be stored.
  mutating func noteFailure(_ reason: StallReason, _ part: Int) { state.noteFailure(reason, part) }

  /// Whether this node has dropped its copy of a partition, which an older topology may still route reads to.
  func hasDroppedCopy(_ part: Int) -> Bool { state.surplus.dropped.contains(part) }

  /// All that the partitions request of the control plane; nil if that hasn't changed.
  mutating func takePartitionRequests() -> [PartitionRequest]? {
    guard state.hasNewPartitionRequests else { return nil }
    state.hasNewPartitionRequests = false
    return state.partitionRequests.sorted { $0.key < $1.key }.map(\.value)
  }

  /// Whether `reviewProgress` is due.
  @inline(__always) func isReviewDue(now: UInt64) -> Bool { state.parts != nil && state.progress.isDue(now: now) }

  /// Counts the copies that make no progress; nil if this node is no member.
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
}
