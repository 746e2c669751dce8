import Basics
import ServerWire
import Topology
import Wire

/// What goes from this core to one other member: sections that are being written into a frame, and whole frames.
struct ReplicationPeer {
  /// Who has the slot; another node there is another peer.
  let node: NodeID
  /// The number of the link's connection: a stream belongs to one.
  var session: UInt64 = 0
  /// Whether its link is up.
  var isConnected = false
  /// Bytes that wait to be sent on its link; nil if that takes nothing.
  var unsent: Int?
  /// See `Link.isCongested`.
  var isCongested = false
  /// The parts whose long records are being interleaved with other frames, oldest first. Their later records wait.
  var interleaved: [Int] = []
  /// Whether it is in `ReplicationState.activeSlots`.
  var isActive = false
  /// Bytes that followers of this member that are behind may still get, and when that was reckoned (monotonic
  /// nanoseconds).
  var credit = 0
  var creditAt: UInt64 = 0
  /// What of that is under way.
  var pace = CatchUpPace()
  var deltas: DeltaWindow = DeltaWindow()
  /// Whether such followers wait for room or credit.
  var hasBehind = false
  /// Whether the frame that is being written must leave when this turn ends, and until when it is kept at most if it
  /// needn't (monotonic nanoseconds; `.max` while it isn't): see `Replicator.endFrame`.
  var isAwaited = false
  var keptUntil = UInt64.max
  /// When a record last came for it that could wait (monotonic nanoseconds).
  var deferredAt: UInt64 = 0
  /// Whether it said last that its memory is full.
  var isShort = false
  /// Until when it counts as having no memory for further copies, because it has refused records.
  var fullUntil: UInt64 = 0
  /// Until when its last report of a shortage makes a cache evict (monotonic nanoseconds). Each eviction that reaches
  /// it brings a new report, so a member that has died costs little data.
  var shortUntil: UInt64 = 0
  /// When a majority had a record last by its acknowledgement (monotonic nanoseconds).
  var committedAt: UInt64 = 0
  /// The frame that is being written.
  let writer: UnsafeMutablePointer<SectionWriter>

  /// Bytes of a frame: as long as a link's.
  static var frameCount: Int { 64 << 10 }
  /// Bytes of a record that is copied into a frame; longer ones are sent from the log.
  static var copiedRecord: Int { 32 << 10 }

  private init(_ node: NodeID) {
    self.node = node
    writer = .allocate(capacity: 1)
    writer.initialize(to: SectionWriter(capacity: ReplicationPeer.frameCount))
  }

  /// One with memory of its own: each turn asks for it several times, and a copy would count references.
  static func allocate(_ node: NodeID) -> UnsafeMutablePointer<ReplicationPeer> {
    let peer = UnsafeMutablePointer<ReplicationPeer>.allocate(capacity: 1)
    peer.initialize(to: ReplicationPeer(node))
    return peer
  }

  /// Frees what `allocate` made.
  static func deallocate(_ peer: UnsafeMutablePointer<ReplicationPeer>) {
    peer.pointee.writer.deinitialize(count: 1)
    peer.pointee.writer.deallocate()
    peer.deinitialize(count: 1)
    peer.deallocate()
  }
}

/// A core's replication: its partitions' parts in it, and what goes to other members.
struct ReplicationState: ~Copyable {
  /// What is known of other nodes' copies of cached values.
  var caches = CacheState()
  /// By partition of this core; nil while the node was never one of several.
  var parts: UnsafeMutablePointer<PartitionReplication>?
  private(set) var count = 0
  private let followersOffset = PartitionReplication.followersOffset
  /// This node's slot.
  var slot: MemberSlot?
  /// What all partitions have in common of their surroundings.
  var around = Surroundings(replicas: [], replicationFactor: 1, isUp: [], isActive: [])
  /// Whether this core has once held all partitions that it should.
  var wasComplete = false
  /// Copies that users asked for.
  var copies = 1
  /// By slot; nil for this node and where nobody is.
  var peers: [UnsafeMutablePointer<ReplicationPeer>?] = []
  /// The slot whose frame leaves first, before the others' keep the processor busy: that node answers a client as soon
  /// as it has it.
  var foremost = 0
  /// The slots that have sections to send or unsent bytes. A turn looks at these, not at every member.
  var activeSlots: [Int] = []
  /// Whether this core's partitions have other owners than before.
  var hasOtherOwners = false
  /// Partitions that have something to say when the turn ends.
  private var dirty = PartitionList()
  /// By partition: whether more happened than writes and their acknowledgements since it said something. Then those who
  /// wait may have something to hear that no acknowledgement brings.
  var hasNews: [Bool] = []
  /// Memory of lists that every turn has, empty between their uses: of partitions, and of those to be answered.
  var spareParts: [Int] = []
  var spareTokens: [UInt64] = []
  var incoming = SectionGroup()
  /// The grants of the frame that is being applied.
  var grants = EventQueue<SectionView>()
  var schedule = TickSchedule()
  /// Partitions that have more for a follower than one turn may send, and those whose follower's link is full.
  var backlog: [Int] = []
  var stalled: [Int] = []
  /// Partitions with a follower that is being brought in step, in the order in which they get their next turn.
  private var catchingUp = PartitionList()
  /// Whether some were noted since the last round of turns.
  var hasNewCatchUp = false
  /// When those go on (monotonic nanoseconds): 0 for at once, `.max` for when a link has room.
  var nextCatchUp = UInt64.max
  /// When the first frame that is kept must leave (monotonic nanoseconds): `ReplicationPeer.keptUntil`.
  var keptUntil = UInt64.max
  /// Since when they have been left for a turn without answers (monotonic nanoseconds); 0 once they had one.
  var catchUpDue: UInt64 = 0
  /// How many of them are left to this round, in which each gets one turn, and the bytes that are left to this turn.
  var catchUpRound = 0
  var catchUpLeft = 0
  /// Partitions that are being handed over, or wait for their turn.
  var handOvers = HandOvers()
  /// What is asked for, by partition, and whether that is news.
  var partitionRequests: [Int: PartitionRequest] = [:]
  var hasNewPartitionRequests = false
  /// The parts in which results were saved in this turn.
  var withNewResults: PartitionSet = PartitionSet()
  /// Partitions of other cores that are told nothing of their owners' writes, since a result was lost: see
  /// `Replicator.mayPass`.
  var deaf: Set<UInt16> = []
  var ledger = LossLedger()
  var deltas: DeltaTable = DeltaTable()
  var retained: RetainedValues = RetainedValues()
  /// Copies that are to be dropped, and when they are reviewed next (monotonic nanoseconds).
  var surplus = SurplusCopies()
  var nextReview: UInt64 = 0
  /// Copies that should advance.
  var progress = CopyProgress()
  /// When followers and requests are looked at again (monotonic nanoseconds), and when removals that nobody lacks any
  /// more are let go.
  var nextTick = UInt64.max
  var nextFloor: UInt64 = 0
  var records = RecordList()
  /// What was received and not yet told, and since when (monotonic nanoseconds); 0 for nothing.
  var syncNews: [SyncNews] = []
  var syncSince: UInt64 = 0

  static var tick: UInt64 { 50_000_000 }
  /// How long answers go before either.
  static var leave: UInt64 { 1_000_000 }
  static var patience: UInt64 { 1_000_000_000 }
  static var floorInterval: UInt64 { 1_000_000_000 }
  static var syncInterval: UInt64 { 5_000_000_000 }

  /// A partition's state, by part.
  ///
  /// - Precondition: `begin` was called.
  @inline(__always)
  subscript(part: Int) -> PartitionReplication {
    unsafeAddress { UnsafePointer(parts! + part) }
    nonmutating unsafeMutableAddress { parts! + part }
  }

  /// Begins to replicate `count` partitions.
  mutating func begin(_ count: Int) {
    precondition(MemoryLayout<PartitionReplication>.stride % PartitionReplication.line == 0, "parts share cache lines")
    let bytes = UnsafeMutableRawPointer.allocate(
      byteCount: count * MemoryLayout<PartitionReplication>.stride, alignment: PartitionReplication.line)
    let parts = bytes.bindMemory(to: PartitionReplication.self, capacity: count)
    parts.initialize(repeating: PartitionReplication(), count: count)
    self.parts = parts
    self.count = count
    precondition(
      MemoryLayout<PartitionReplication>.offset(of: \.owner) == PartitionReplication.line, "owners lie elsewhere")
    dirty = PartitionList(below: count)
    hasNews = [Bool](repeating: false, count: count)
    schedule = TickSchedule(count: count)
    handOvers = HandOvers(below: count)
    catchingUp = PartitionList(below: count)
  }

  deinit {
    if let parts {
      parts.deinitialize(count: count)
      parts.deallocate()
    }
    for case let peer? in peers { ReplicationPeer.deallocate(peer) }
  }

  /// What is wrong with it; nil if nothing is. `ends` is where the partitions' logs end.
  func checkInvariants(_ ends: (Int) -> Offset) -> String? {
    guard let parts else { return nil }
    guard dirty.isSound, catchingUp.isSound else { return "a list of partitions is inconsistent" }
    if !spareParts.isEmpty || !spareTokens.isEmpty { return "a list that is used again isn't empty" }
    if let slot, Int(slot) < peers.count, peers[Int(slot)] != nil { return "the node is a peer of itself" }
    for part in 0..<count {
      if let wrong = parts[part].checkInvariants(end: ends(part)) { return "part \(part): \(wrong)" }
    }
    return nil
  }

  /// The owner of a partition that this node leads, where it lies: an optional has the address of what is in it. To ask
  /// `parts![part].owner!` takes a call each time that looks whether there is one.
  @inline(__always)
  func owner(_ part: Int) -> UnsafeMutablePointer<Owner> {
    let part = parts.unsafelyUnwrapped + part
    precondition(part.pointee.replica.leads, "the owner is another node")
    return (UnsafeMutableRawPointer(part) + PartitionReplication.line).assumingMemoryBound(to: Owner.self)
  }

  /// Fetches what a follower's part needs into the cache when records come.
  @inline(__always)
  func fetchReplica(_ part: Int) { fetch(part, lines: PartitionReplication.replicaLines) }

  /// The same of an owner's part, for a write or an acknowledgement.
  @inline(__always)
  func fetchOwner(_ part: Int) { fetch(part, lines: PartitionReplication.ownerLines) }

  /// Then the list of an owner's followers. What is no owner has no list there: then this fetches something else.
  @inline(__always)
  func fetchFollowers(_ part: Int) {
    let part = UnsafeRawPointer(parts.unsafelyUnwrapped + part)
    let list = part.load(fromByteOffset: followersOffset, as: UInt.self)
    fetch(UnsafeRawPointer(bitPattern: list), lines: PartitionReplication.followersLines)
  }

  @inline(__always)
  private func fetch(_ part: Int, lines: Int) { fetch(UnsafeRawPointer(parts.unsafelyUnwrapped + part), lines: lines) }

  @inline(__always)
  private func fetch(_ address: UnsafeRawPointer?, lines: Int) {
    guard let address else { return }
    var line = 0
    while line < lines {
      prefetch(address + line &* PartitionReplication.line)
      line &+= 1
    }
  }

  /// Something happened to the partition: it may have something to say when the turn ends, and something to ask for.
  @inline(__always)
  mutating func touch(_ part: Int) {
    touchWritten(part)
    hasNews[part] = true
    schedule.wake(part)
  }

  /// Whether there was news of the partition since this was asked last.
  @inline(__always)
  mutating func takeNews(_ part: Int) -> Bool {
    guard hasNews[part] else { return false }
    hasNews[part] = false
    return true
  }

  /// The same, but all that happened is that records came or were acknowledged.
  @inline(__always)
  mutating func touchWritten(_ part: Int) {
    dirty.insert(part)
    schedule.noteWrite(part)
  }

  /// Notes that the next record of a partition could not be stored.
  mutating func noteFailure(_ reason: StallReason, _ part: Int) {
    guard let parts else { return }
    progress.noteFailure(reason, part, last: parts[part].replica.last)
  }

  /// A follower of the partition is behind.
  mutating func catchUp(_ part: Int) { if catchingUp.insert(part) { hasNewCatchUp = true } }

  /// The same for one whose turn didn't suffice.
  mutating func catchUpAgain(_ part: Int) { _ = catchingUp.insert(part) }

  /// Whether any follower is behind.
  var isCatchingUp: Bool { !catchingUp.isEmpty }

  /// How many partitions' followers are behind.
  var catchingUpCount: Int { catchingUp.count }

  /// When a turn is wanted for any partition (monotonic nanoseconds).
  var deadline: UInt64 { backlog.isEmpty ? min(nextTick, nextCatchUp, keptUntil) : 0 }

  /// Whether nobody at a partition of this node's waits who could be answered by now; for tests.
  func isSettled(_ part: Int) -> Bool {
    var copy = parts![part]
    var hasAnswers = false
    return !copy.settle { _ in hasAnswers = true } && !hasAnswers
  }

  /// The one that waits longest, which isn't noted any more; there is one.
  mutating func takeCatchingUp() -> Int { catchingUp.takeFirst() }

  /// Those that had something to say, in `list`, which is empty and keeps its memory by that.
  mutating func takeDirty(_ list: inout [Int]) { dirty.take(into: &list) }
}
