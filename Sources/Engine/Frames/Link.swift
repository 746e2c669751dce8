import Basics
import Topology
import Wire

/// One core's way to another node: a connection that this core or the other node has opened, over which it sends
/// operations on to their owner and gets the results.
///
/// ```
///            dial           connected        WELCOME
///   waiting ------> dialing ---------> greeting ------> up
///      ^               |                  |             |
///      +---------------+------------------+-------------+   the connection fails, is closed, or stays silent
/// ```
///
/// A link that waits or dials is up at once when the other node has opened a connection (`Core.offer`).
///
/// Operations go to the `open` frame, which is sealed and handed over at the end of the turn, or later while the
/// connection has much to send: then it fills further, so that a slow node gets fewer and larger frames. A frame stays
/// until all its operations are answered, so that one that wasn't executed can be sent elsewhere.
package struct Link {
  /// The phases of a link.
  package enum State: UInt8 { case waiting, dialing, greeting, up }

  let node: NodeID
  /// Where it is dialed; `.none` while the topology doesn't know that.
  var address: PeerAddress
  /// Its number among the core's links.
  let index: Int
  var state = State.waiting
  /// The node is still a member; otherwise the link ends with what is under way, and the slot is free then.
  var isWanted = true
  /// The connection, from dialing on.
  var connection: ConnectionID?
  /// The number that this node gave the connection, and gives to no other one.
  var session: UInt64 = 0
  /// Attempts that failed since the link was up last.
  var failures = 0
  /// When the state was entered, when to dial again, when something was heard last and when a PING was sent; monotonic
  /// milliseconds.
  var since: UInt64 = 0
  var retryAt: UInt64 = 0
  var heard: UInt64 = 0
  var pinged: UInt64 = 0
  var health = LinkHealth()
  /// When either end last found it busy; see `LinkFlow`.
  var busyAt: UInt64 = 0
  /// The other side's limits.
  var frameLimit = 0
  /// The least that a node may name: some operation must fit.
  static var leastFrameLimit: Int { 4 << 10 }
  var nextID: UInt64 = 1
  /// Frames that aren't handed over yet, the last one open, and those that are and wait for results, by id.
  var queue: [UnsafeMutablePointer<LinkFrame>] = []
  var flight: [UnsafeMutablePointer<LinkFrame>?] = []
  var flightStart: UInt64 = 1
  /// The frames with `isLongWait`, by id. In `flight`, each would keep the slots of all later frames.
  var longWaits: [UInt64: UnsafeMutablePointer<LinkFrame>] = [:]
  /// Bytes of all frames, and operations that wait for results.
  var bytes = 0
  var operations = 0
  /// The value of a result that is being received behind its frame.
  var value: LinkValue?
  /// The one that arrives in chunks, between two of them.
  var pausedValue: LinkValue?
  /// The partitions of the requests that the connection's `Interleaver` had when last checked, oldest first.
  var interleaved: [PartitionID] = []
  /// Whether there may be such requests, or frames in the queue that have a `partition`.
  var hasInterleaved = false

  init(_ node: NodeID, _ address: PeerAddress, index: Int) {
    self.node = node
    self.address = address
    self.index = index
  }

  /// Whether its slot isn't free: for a member, or for one that has left and still answers.
  var isInUse: Bool { isWanted || connection != nil }

  /// Whether nothing is waited for.
  var isAnswered: Bool { operations == 0 && value == nil && pausedValue == nil }

  /// When a waiting link dials. Of two nodes the lesser is the first, so that both don't at once.
  func dialTime(own: NodeID, _ limits: borrowing Limits) -> UInt64 {
    retryAt + (node < own ? UInt64(limits.linkRetry) : 0)
  }

  /// Milliseconds before the next attempt: exponential with a cap, half of it by chance, so that nodes that lost each
  /// other together don't dial together.
  func backoff(_ limits: borrowing Limits, _ chance: inout Chance) -> UInt64 {
    let most = min(UInt64(limits.linkRetry) << UInt64(min(failures, 20)), UInt64(limits.linkRetryMost))
    return most / 2 + chance.below(most / 2 + 1)
  }

  /// Some that wait will be told that the outcome of what they asked is unknown: the log says why.
  @inline(never)
  func logLoss(reason: String, _ shard: inout Shard) {
    let silence = shard.monotonicMilliseconds - min(heard, shard.monotonicMilliseconds)
    shard.log(.notice, "link lost with operations in flight", type: "LINK") {
      $0.add("node", "\(node)")
      $0.add("reason", reason)
      $0.add("operations", operations)
      $0.add("silent", silence)
    }
  }

  /// Whether an operation on this partition must stay behind an interleaved value, or behind one of the first `count`
  /// frames of the queue that waits for one. Operations on other partitions overtake.
  func isBehindInterleaved(_ partition: PartitionID, queued count: Int) -> Bool {
    interleaved.contains(partition) || queue.prefix(count).contains { $0.pointee.partition == partition }
  }

  /// Frees its frames and what is received, when the core ends with operations under way.
  mutating func freeFrames() {
    for case let frame? in queue + flight + Array(longWaits.values) {
      frame.pointee.deallocate()
      frame.deallocate()
    }
    value?.block?.deallocate()
    pausedValue?.block?.deallocate()
  }

  /// Forgets answered frames at the front.
  mutating func trim() {
    var done = 0
    while done < flight.count, flight[done] == nil { done += 1 }
    // In pieces, so that a long flight isn't moved for each frame.
    guard done > 0, done == flight.count || done >= 256 else { return }
    flight.removeFirst(done)
    flightStart += UInt64(done)
  }
}

extension UnsafeMutablePointer where Pointee == Link {
  /// Whether operations may go to it: it is up, or there is no sign that it couldn't soon be. Asked of the place, since
  /// each operation that is passed on would copy the link to ask it of that.
  var isUsable: Bool {
    pointee.isWanted && (pointee.state == .up || (pointee.failures == 0 && pointee.address != .none))
  }

  /// The frames that are sent or queued, and wait for results.
  var pendingFrames: [UnsafeMutablePointer<LinkFrame>] { sentFrames + pointee.queue }

  /// Those that are sent, oldest first.
  var sentFrames: [UnsafeMutablePointer<LinkFrame>] {
    let frames: [UnsafeMutablePointer<LinkFrame>] = pointee.flight.compactMap { $0 }
    return pointee.longWaits.isEmpty
      ? frames : (frames + pointee.longWaits.values).sorted { $0.pointee.id < $1.pointee.id }
  }

  /// The operations in those frames that have no result yet.
  func unansweredOperations(in topology: Topology) -> [RelayedOperation] {
    let isDown: Bool = topology.member(pointee.node)?.state == .down
    return pendingFrames.flatMap { (frame: UnsafeMutablePointer<LinkFrame>) -> [RelayedOperation] in
      let entries: [LinkFrame.Entry] = (0..<frame.pointee.count).map { frame.pointee.entries[$0] }
      return entries.filter { !$0.isDone }.map {
        ($0.token, OperationView(frame.pointee.base + Int($0.offset)), isDown)
      }
    }
  }

  /// The frame of this id that still waits for results.
  func frame(_ id: UInt64) -> UnsafeMutablePointer<LinkFrame>? {
    let index: UInt64 = id &- pointee.flightStart
    if index < UInt64(pointee.flight.count), let frame = pointee.flight[Int(index)] { return frame }
    return pointee.longWaits[id]
  }
}

/// The value behind a REPLY while it is received.
struct LinkValue {
  var token: WaitToken
  var status: Status
  var staleness: Staleness
  var revision: Revision
  /// The record up to its value.
  var prefix: [UInt8]
  /// Where the value goes, behind `lead` bytes for the prefix if whoever waits wants the record; nil to skip it,
  /// because nobody waits any more or memory is short.
  var block: UnsafeMutableRawPointer?
  var lead: Int
  var filled = 0
  var count: Int
  let hash = HashStream()
}

extension PeerState {
  /// Whether a value that arrives in chunks waits for its next one.
  func isBetweenChunks(_ link: UnsafeMutablePointer<Link>?) -> Bool {
    pausedLong != nil || pausedRecord != nil || link?.pointee.pausedValue != nil
  }

  /// Switches between the value that arrives in chunks and the one that follows its frame directly. There is at most
  /// one of each.
  mutating func switchValues(_ link: UnsafeMutablePointer<Link>?) {
    swap(&long, &pausedLong)
    swap(&record, &pausedRecord)
    if let link { swap(&link.pointee.value, &link.pointee.pausedValue) }
  }
}
