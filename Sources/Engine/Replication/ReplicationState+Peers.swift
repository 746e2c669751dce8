import ServerWire
import Topology

// The other members, as followers of this core's partitions.
extension ReplicationState {
  func isConnected(_ slot: MemberSlot) -> Bool {
    Int(slot) < peers.count && peers[Int(slot)]?.pointee.isConnected == true
  }

  /// Adds a member to `activeSlots`.
  @inline(__always) mutating func activate(_ slot: Int) {
    guard let peer = peers[slot], !peer.pointee.isActive else { return }
    peer.pointee.isActive = true
    activeSlots.append(slot)
  }

  /// Has a member's frame sent in this turn, if there is one, instead of being deferred.
  @inline(__always) mutating func expectFrame(to slot: Int) {
    peers[slot]?.pointee.isAwaited = true
    activate(slot)
  }

  /// Removes the members from `activeSlots` that have nothing to send any more.
  mutating func pruneActiveSlots() {
    var kept = 0
    for position in activeSlots.indices {
      let slot = activeSlots[position]
      let peer = peers[slot]!
      peer.pointee.isActive =
        !peer.pointee.writer.pointee.isEmpty || peer.pointee.unsent ?? 0 > 0 || !peer.pointee.interleaved.isEmpty
      guard peer.pointee.isActive else { continue }
      activeSlots[kept] = slot
      kept += 1
    }
    activeSlots.removeLast(activeSlots.count - kept)
  }

  mutating func updatePeers(_ members: [Member?], own: MemberSlot?, partCount: Int, now: UInt64) {
    for slot in 0..<max(members.count, peers.count) {
      let member = slot < members.count && slot != own.map(Int.init) ? members[slot] : nil
      if slot == peers.count { peers.append(nil) }
      if let peer = peers[slot], peer.pointee.node != member?.id {
        ReplicationPeer.deallocate(peer)
        peers[slot] = nil
        activeSlots.removeAll { $0 == slot }
        for part in 0..<partCount where parts![part].leads {
          parts![part].owner!.forget(MemberSlot(slot), now: now)
          touch(part)
        }
      }
      if peers[slot] == nil, let member { peers[slot] = ReplicationPeer.allocate(member.id) }
    }
  }

  /// Tells owners which of their followers can be reached.
  mutating func connectFollowers(_ part: Int, now: UInt64) {
    let owner = owner(part)
    for index in owner.pointee.followers.indices where owner.pointee.followers[index].phase == .idle {
      let slot = owner.pointee.followers[index].slot
      guard isConnected(slot) else { continue }
      owner.pointee.connected(slot, now: now)
      touch(part)
    }
  }

  /// Restarts the timeouts of followers whose links are congested. Sending their records again would make it worse.
  mutating func excuseCongested(_ part: Int, now: UInt64) {
    let owner = owner(part)
    for index in owner.pointee.followers.indices {
      let slot = Int(owner.pointee.followers[index].slot)
      guard slot < peers.count, let peer = peers[slot] else { continue }
      if peer.pointee.isCongested || peer.pointee.interleaved.contains(part) { owner.pointee.excuse(index, now: now) }
    }
  }

  /// What had more to say than the last turn could take.
  @inline(never)
  mutating func touchUnfinished() {
    for part in backlog { touch(part) }
    for part in stalled { touch(part) }
    backlog.removeAll(keepingCapacity: true)
    stalled.removeAll(keepingCapacity: true)
  }

  /// The follower that gets a partition's new records at once, by its place; -1 where all do. If the frame to one
  /// leaves anyway it is that one, else the one whose acknowledgement counted last: where that is silent, the others'
  /// frames leave all the same (Dean and Barroso 2013, "The Tail at Scale": hedged requests), and the next to answer
  /// takes its place.
  mutating func nearest(_ part: Int) -> Int {
    let owner = owner(part)
    guard owner.pointee.needsOne else { return -1 }
    var best = -1
    var bestRank: UInt64 = 0
    for place in owner.pointee.followers.indices where owner.pointee.isReady(place) {
      let slot = Int(owner.pointee.followers[place].slot)
      guard slot < peers.count, let peer = peers[slot], peer.pointee.isConnected else {
        continue
      }
      if peer.rank > bestRank { (best, bestRank) = (place, peer.rank) }
    }
    return best
  }
}

extension UnsafeMutablePointer where Pointee == ReplicationPeer {
  /// The preference for sending new records to this member first; at least 1.
  @inline(__always) var rank: UInt64 { pointee.isAwaited ? .max : pointee.committedAt &+ 1 }
}
