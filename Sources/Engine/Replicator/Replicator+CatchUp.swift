import Basics
import ServerWire
import Topology
import Wire

// Sends records to lagging followers at a limited rate.
extension Replicator {
  /// The lower limit for catch-up traffic, which leaves capacity for records that writes are waiting on.
  private static var catchUpCongestion: Int { 256 << 10 }
  /// Bytes of records sent to a lagging follower per turn.
  static var catchUp: Int { 128 << 10 }
  /// Bytes of catch-up traffic, per follower and in total, in a turn without responses. This is the least that
  /// justifies a turn, because a request that arrives meanwhile has to wait.
  static var catchUpChunk: Int { 16 << 10 }
  /// The cost of visiting a partition, expressed in bytes sent.
  private static var catchUpLook: Int { 1 << 10 }

  /// Sends records to lagging followers, partition by partition, as links and credit allow. The work is spread over
  /// turns, so its memory and time are bounded by a few frames regardless of the backlog.
  mutating func catchUp(_ shard: inout Shard) {
    refillCredit(&shard)
    var waits = false
    defer { state.nextCatchUp = waits ? 0 : nextCatchUp(shard) }
    let goesOn = state.catchUpRound > 0 || state.hasNewCatchUp
    guard state.peers.indices.contains(where: { (goesOn || hasBehind($0)) && mayCatchUp($0) }) else { return }
    if state.catchUpDue == 0 { state.catchUpDue = shard.monotonic }
    waits = mayWait(since: state.catchUpDue, shard)
    if waits { return }
    state.catchUpDue = 0
    // Rounds are finite, so followers that cannot be sent anything do not keep catch-up running.
    if state.catchUpRound == 0 {
      for slot in state.peers.indices { state.peers[slot]?.pointee.hasBehind = false }
      state.catchUpRound = state.catchingUpCount
      state.hasNewCatchUp = false
    }
    // A busy core uses all available credit, because its next opportunity is a millisecond away.
    state.catchUpLeft = shard.metrics.hasTurn ? .max : Replicator.catchUpChunk
    while state.catchUpRound > 0, state.catchUpLeft > 0,
      state.peers.indices.contains(where: { mayCatchUp($0) })
    {
      state.catchUpRound -= 1
      state.catchUpLeft -= Replicator.catchUpLook
      let part = state.takeCatchingUp()
      if catchUpStep(part, &shard) { state.catchUpAgain(part) }
    }
  }

  /// Runs one catch-up step for a partition. Returns whether it needs another.
  private mutating func catchUpStep(_ part: Int, _ shard: inout Shard) -> Bool {
    guard let owner = state[part].owner else { return false }
    let id = shard.partition(part)
    let last = state[part].replica.last
    var isBehind = false
    for (index, follower) in owner.followers.enumerated() where !owner.isUrgent(index) {
      let slot = Int(follower.slot)
      guard follower.phase == .streaming, slot < state.peers.count,
        state.peers[slot]?.pointee.isConnected == true,
        case .append(let stream, let from) = state[part].owner!.instruction(index, last: last)
      else { continue }
      if follower.lacksResults || !mayCatchUp(slot)
        || sendPaced(part, id, owner.epoch, stream, index, slot, from: from, last: last, &shard)
      {
        state.peers[slot]!.pointee.hasBehind = true
        isBehind = true
      }
    }
    return isBehind
  }

  /// Sends records to a lagging follower. Returns whether more remain.
  private mutating func sendPaced(
    _ part: Int, _ id: PartitionID, _ epoch: Epoch, _ stream: UInt32, _ index: Int, _ slot: Int, from: Offset,
    last: Offset, _ shard: inout Shard
  ) -> Bool {
    let credit = state.peers[slot]!.pointee.credit
    var read: ReadRecords?
    let isBehind = sendRecords(
      part, id, epoch, stream, index, slot, from: from, last: last, &read, isUrgent: false, &shard)
    let end = state[part].owner!.followers[index].next.previous
    let bytes = credit - state.peers[slot]!.pointee.credit
    state.peers[slot]!.pointee.pace.sent(part, upTo: end.rawValue, bytes: bytes, now: shard.monotonic)
    state.catchUpLeft -= bytes
    return isBehind
  }

  /// Refills each member's credit for the elapsed time, capped at a few milliseconds' worth.
  private mutating func refillCredit(_ shard: inout Shard) {
    for slot in state.peers.indices {
      guard let peer = state.peers[slot], shard.monotonic > peer.pointee.creditAt else { continue }
      state.peers[slot]!.pointee.pace.expire(now: shard.monotonic)
      let microseconds = min(shard.monotonic - peer.pointee.creditAt, 1_000_000_000) / 1000
      let earned = shard.limits.catchUpRate * Int(microseconds) / 1_000_000
      guard earned > 0 else { continue }
      state.peers[slot]!.pointee.credit = min(peer.pointee.credit + earned, Replicator.catchUp)
      state.peers[slot]!.pointee.creditAt = shard.monotonic
    }
  }

  private func hasBehind(_ slot: Int) -> Bool { state.peers[slot]?.pointee.hasBehind == true }

  func mayCatchUp(_ slot: Int) -> Bool {
    guard let peer = state.peers[slot], peer.pointee.credit > 0, peer.pointee.pace.hasRoom,
      peer.pointee.interleaved.isEmpty, let unsent = peer.pointee.unsent
    else { return false }
    return unsent < Replicator.catchUpCongestion
  }

  /// When catch-up can continue: as soon as there is credit. A link that drains triggers a turn by itself.
  private func nextCatchUp(_ shard: borrowing Shard) -> UInt64 {
    guard state.isCatchingUp else { return .max }
    var next = UInt64.max
    let goesOn = state.catchUpRound > 0 || state.hasNewCatchUp
    for slot in state.peers.indices where (goesOn || hasBehind(slot)) && state.peers[slot]?.pointee.unsent != nil {
      if mayCatchUp(slot) { return 0 }
      let peer = state.peers[slot]!
      if peer.pointee.credit <= 0 {
        // Round up so that credit is available by then; otherwise the core would wake with nothing to do.
        let microseconds =
          ((1 - peer.pointee.credit) * 1_000_000 + shard.limits.catchUpRate - 1) / shard.limits.catchUpRate
        next = min(next, peer.pointee.creditAt + UInt64(microseconds) * 1000)
      }
    }
    return next
  }
}
