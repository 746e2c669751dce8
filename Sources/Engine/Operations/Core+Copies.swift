import Basics
import Wire

// A client that writes through this node and then reads here shall see its write: where this node has a copy of the
// partition, the answer to a write that was relayed waits until the copy has it, too.
extension Core {
  /// Gives the answer to a write that its owner has executed, now or when this node's copy has it.
  mutating func answerWhenCopied(_ token: WaitToken, _ result: OperationResult) {
    let revision = result.revision
    let core = shard.core(of: revision.partition)
    if operations.zoneReads.isEnabled {
      operations.zoneReads.noteWrite(revision, now: monotonicMilliseconds)
    }
    guard shard.isReplicated, shard.cluster.routes.table[Int(revision.partition.rawValue)].isReadable,
      core != index || !shard.hasReached(revision)
    else { return complete(token, result) }
    operations.postponed.change(token, .copy, result)
    awaitCopy(token, revision, isGrant: false, on: core)
  }

  /// Gives the answer to a write that its owner has executed when this node's copy has the very record, as a follower
  /// of that owner: by that enough nodes have it (Slot.tla: `AckAt`). Until then the owner's last word may come, too.
  mutating func answerWhenHeld(_ token: WaitToken, _ result: OperationResult) {
    let revision = result.revision
    let core = shard.core(of: revision.partition)
    guard shard.isReplicated else { return }
    if core == index, holds(revision) {
      shard.metrics.count(.granted)
      return complete(token, result)
    }
    operations.postponed.change(token, .granted, result)
    awaitCopy(token, revision, isGrant: true, on: core)
  }

  private mutating func awaitCopy(_ token: WaitToken, _ revision: Revision, isGrant: Bool, on core: Int) {
    guard let deadline = operations.postponed.find(token)?.pointee.deadline else { return }
    let request = CopyRequest(
      token: token, revision: revision, isGrant: isGrant, sender: UInt32(index), deadline: deadline)
    if core == index { return operations.copyRequests.append(request) }
    shard.outboxes[core].begin(.awaitCopy, MemoryLayout<CopyRequest>.stride).storeBytes(
      of: request, as: CopyRequest.self)
  }

  private func holds(_ revision: Revision) -> Bool {
    let part = shard.part(revision.partition)
    return !shard.replicas![part].leads && shard.replicas![part].replica.holds(revision.epoch, revision.offset)
  }

  /// Another core waits for this core's copy.
  mutating func receiveCopyRequest(_ payload: UnsafeRawPointer) {
    operations.copyRequests.append(payload.load(as: CopyRequest.self))
  }

  /// Another core's copy has what an answer waits for.
  mutating func receiveCopied(_ payload: UnsafeRawPointer) { finishCopy(payload.load(as: WaitToken.self)) }

  /// Answers those whose revision this core's copies have reached; once per turn.
  mutating func settleCopies() {
    let now = monotonicMilliseconds
    var all: [CopyRequest] = []
    swap(&all, &operations.spareCopyRequests)
    swap(&all, &operations.copyRequests)
    defer {
      all.removeAll(keepingCapacity: true)
      swap(&all, &operations.spareCopyRequests)
    }
    for position in all.indices {
      let request = all[position]
      if position + 4 < all.count, Int(all[position + 4].sender) == index {
        operations.postponed.prefetch(all[position + 4].token)
      }
      // Where there is no copy any more, nobody reads here what is older than the write.
      let isNeedless =
        isShuttingDown || !shard.cluster.routes.table[Int(request.revision.partition.rawValue)].isReadable
      if request.isGrant ? holds(request.revision) : isNeedless || shard.hasReached(request.revision) {
        if Int(request.sender) == index {
          finishCopy(request.token)
        } else {
          shard.outboxes[Int(request.sender)].begin(.copied, MemoryLayout<WaitToken>.stride)
            .storeBytes(of: request.token, as: WaitToken.self)
        }
      } else if now < request.deadline {
        operations.copyRequests.append(request)
      }
    }
  }

  private mutating func finishCopy(_ token: WaitToken) {
    guard let answer = operations.postponed.find(token) else { return }
    if answer.pointee.reason == .granted { shard.metrics.count(.granted) }
    complete(token, answer.pointee.result)
  }
}

/// An answer that waits for a copy; travels between cores as it is.
struct CopyRequest {
  var token: WaitToken
  var revision: Revision
  /// The copy must hold the very record.
  var isGrant: Bool
  /// The core that has the answer.
  var sender: UInt32
  /// When the answer's time is over (monotonic milliseconds).
  var deadline: UInt64
}
