import Basics
import Topology
import Wire

/// A core's links to other nodes.
package struct LinkTable: ~Copyable {
  /// By their numbers; a slot may be free.
  var all: [UnsafeMutablePointer<Link>] = []
  /// Connections that are links, or are becoming some.
  var connectionCount = 0
  /// During a shutdown: how many other cores have no clients left, and whether this one has reported the same.
  var drainedCores = 0
  private var isDrained = false
  /// Whether a link came up or was lost, or the members changed, since the replicator was told.
  var hasChanged = false
  /// When to look at them, in monotonic milliseconds.
  var nextTick = UInt64.max
  var cork = LinkCork()
  /// Bytes of the values that follow their frames, and of those among them that are copies on the heap.
  private(set) var valueBytes: Int = 0
  private(set) var copiedValueBytes: Int = 0

  /// Counts the value of a frame that was created (1) or is about to be freed (-1).
  mutating func countValue(of frame: UnsafeMutablePointer<LinkFrame>, by sign: Int) {
    valueBytes += sign * frame.pointee.valueCount
    if frame.pointee.block != nil { copiedValueBytes += sign * frame.pointee.valueCount }
  }

  /// What is wrong with them; nil if nothing is.
  func checkInvariants() -> String? {
    for (index, link) in all.enumerated() {
      if link.pointee.index != index { return "link \(index) thinks that it is \(link.pointee.index)" }
      let waiting = link.pendingFrames.count
      if waiting == 0, link.pointee.operations != 0 { return "link \(index) waits for operations that it didn't send" }
    }
    return nil
  }

  /// When a turn is wanted for any of them (monotonic nanoseconds).
  var deadline: UInt64 { cork.isHolding ? 0 : nextTick == .max ? .max : nextTick * 1_000_000 }

  deinit {
    for link in all {
      link.pointee.freeFrames()
      link.deinitialize(count: 1)
      link.deallocate()
    }
  }

  @inline(__always) subscript(_ index: Int) -> UnsafeMutablePointer<Link> { all[index] }

  /// The link whose connection this is.
  func link(using connection: UnsafeMutablePointer<Connection>) -> UnsafeMutablePointer<Link>? {
    guard let index = connection.pointee.peer?.pointee.link, index >= 0 else { return nil }
    return all[index].pointee.connection == connection.pointee.id ? all[index] : nil
  }

  /// Makes a link to a member, to be dialed when this turn ends.
  mutating func add(to member: Member, now: UInt64) -> Int {
    let free = all.firstIndex { !$0.pointee.isInUse }
    let index = free ?? all.count
    var fresh = Link(member.id, member.peer, index: index)
    fresh.retryAt = now
    fresh.heard = now
    if free != nil {
      all[index].pointee = fresh
    } else {
      let link = UnsafeMutablePointer<Link>.allocate(capacity: 1)
      link.initialize(to: fresh)
      all.append(link)
    }
    nextTick = 0
    return index
  }

  /// The node is reached elsewhere than was known: a link that stands stays, another is dialed there at once.
  mutating func readdress(_ index: Int, _ address: PeerAddress, now: UInt64) {
    let link = all[index]
    guard link.pointee.address != address else { return }
    if link.pointee.address == .none { link.pointee.heard = now }
    link.pointee.address = address
    guard link.pointee.state == .waiting else { return }
    link.pointee.failures = 0
    link.pointee.retryAt = now
    nextTick = 0
  }

  /// Requests probes of the next few links after one that does not respond; see `LinkHealth.probedNeighbours`.
  mutating func probeNeighbours(of index: Int, now: UInt64) {
    let others = (1..<all.count).lazy.map { [all] in all[(index + $0) % all.count] }
    for link in others.filter({ $0.pointee.state == .up }).prefix(LinkHealth.probedNeighbours) {
      if link.pointee.health.unansweredSince == nil { link.pointee.health.requestProbe(now: now) }
    }
  }

  /// Links of this core that are up, or that should be.
  func count(isUp: Bool) -> Int {
    all.count { $0.pointee.isWanted && ($0.pointee.state == .up) == isUp }
  }
}

extension LinkTable {
  /// Reports, once, that this core has no clients left. Returns whether all cores have.
  mutating func drain(_ shard: inout Shard) -> Bool {
    if !isDrained {
      isDrained = true
      for core in 0..<shard.coreCount where core != shard.index { shard.outboxes[core].post(.drained, shard.index) }
    }
    return drainedCores == shard.coreCount - 1
  }
}
