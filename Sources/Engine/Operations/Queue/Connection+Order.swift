import Basics
import Wire

// Keeps the reads of a connection behind its writes.
extension UnsafeMutablePointer where Pointee == Connection {
  /// Records a write of this client, or checks a read. Returns true for a read that must follow a pending write.
  @inline(__always)
  func order(_ operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Bool {
    guard operation.pointee.kind.isWrite else { return hasPendingWrite(before: operation) }
    noteWrite(operation, shard)
    return false
  }

  @inline(__always)
  func noteWrite(_ operation: UnsafePointer<Operation>, _ shard: borrowing Shard) {
    // A write can still wait after the last peer has left, behind one that was relayed to it.
    guard shard.cluster.routes.hasPeers || shard.isReplicated, !operation.pointee.isRelayed else { return }
    if pointee.pendingWrites.isExpiryDue { expireWrites() }
    let key: KeyRef = operation.pointee.key
    pointee.pendingWrites.insert(operation.pointee.kind == .batch ? key.atomicMapHash : key.hash)
  }

  /// Whether a read may be preceded by an unanswered write of its key.
  @inline(__always)
  func hasPendingWrite(before read: UnsafePointer<Operation>) -> Bool {
    !pointee.pendingWrites.isEmpty && findWrite(before: read)
  }

  @inline(never)
  private func findWrite(before read: UnsafePointer<Operation>) -> Bool {
    guard read.pointee.kind.readsOneKey || read.pointee.kind == .readMessages else { return false }
    expireWrites()
    let key: KeyRef = read.pointee.key
    return pointee.pendingWrites.contains(key.hash) || key.isAtomic && pointee.pendingWrites.contains(key.atomicMapHash)
  }

  /// Forgets the writes that were answered. HTTP requests are not numbered, so they count as one.
  @inline(never)
  package func expireWrites() {
    switch pointee.client {
    case .http: pointee.pendingWrites.expire(pending: pointee.output.gaps > 0 ? 0...0 : nil)
    case .frames(let peer): pointee.pendingWrites.expire(pending: peer.pointee.pending.writingRequests())
    }
  }
}

extension KeyRef {
  /// Stands for all keys of an atomic map, because a batch names only its first.
  var atomicMapHash: UInt64 { UInt64(partition.rawValue) &* 0x9E37_79B9_7F4A_7C15 }
}

extension Operation {
  /// A copy of a read that goes to the owner, behind the writes before it, instead of using this node's copy.
  @inline(never)
  static func followingWrites(_ read: UnsafePointer<Operation>, _ scratch: inout Scratch) -> UnsafePointer<Operation> {
    let copy: UnsafeMutablePointer<Operation> = scratch.take(MemoryLayout<Operation>.stride)
      .initializeMemory(as: Operation.self, from: read, count: 1)
    copy.pointee.readAtOwner()
    return UnsafePointer(copy)
  }
}
