import Basics
import Wire

/// The keys of a connection's writes that may not have been executed yet, as a Bloom filter.
///
/// Writes always pass through the queue of their partition. A read may bypass it and use this node's copy, unless its
/// key is in here. A false positive only sends a read to the partition's owner.
struct PendingWrites {
  /// Insertions since the filter was last empty.
  private var count: Int = 0
  /// Two generations, so that a connection that always has pending writes does not saturate the filter.
  private var newer: InlineArray<8, UInt64> = InlineArray(repeating: 0)
  private var older: InlineArray<8, UInt64> = InlineArray(repeating: 0)
  /// The last request of the older generation.
  private var boundary: UInt64 = 0

  @inline(__always) var isEmpty: Bool { count == 0 }
  /// Reads expire the filter too.
  @inline(__always) var isExpiryDue: Bool { count & 31 == 31 }

  @inline(__always)
  mutating func insert(_ hash: UInt64) {
    newer[Self.word(hash)] |= Self.bits(hash)
    count &+= 1
  }

  @inline(__always)
  func contains(_ hash: UInt64) -> Bool {
    (newer[Self.word(hash)] | older[Self.word(hash)]) & Self.bits(hash) == Self.bits(hash)
  }

  /// Forgets answered writes.
  ///
  /// - Parameter pending: the numbers of the requests that may have unanswered writes; nil if there are none.
  mutating func expire(pending: ClosedRange<UInt64>?) {
    guard let pending else {
      self = PendingWrites()
      return
    }
    guard pending.lowerBound > boundary else { return }
    (older, newer, boundary) = (newer, InlineArray(repeating: 0), pending.upperBound)
  }

  @inline(__always) private static func word(_ hash: UInt64) -> Int { Int(hash &>> 28 & 7) }
  @inline(__always) private static func bits(_ hash: UInt64) -> UInt64 { 1 &<< (hash &>> 16) | 1 &<< (hash &>> 22) }
}

extension UnsafeMutablePointer where Pointee == Connection {
  /// Records a write of this client, or checks a read. Returns true for a read that must follow a pending write.
  @inline(__always)
  func order(_ operation: UnsafePointer<Operation>, _ shard: borrowing Shard) -> Bool {
    guard operation.pointee.kind.isWrite else { return hasPendingWrite(before: operation) }
    guard shard.cluster.routes.hasPeers, !operation.pointee.isRelayed, shard.mayDelayWrites else { return false }
    if pointee.pendingWrites.isExpiryDue { expireWrites() }
    let key: KeyRef = operation.pointee.key
    pointee.pendingWrites.insert(operation.pointee.kind == .batch ? key.atomicMapHash : key.hash)
    return false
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

  /// HTTP requests are not numbered, so they count as one.
  @inline(never)
  private func expireWrites() {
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

extension Shard {
  /// False if the node refuses all writes at once.
  @inline(__always) fileprivate var mayDelayWrites: Bool { cluster.hasLease || awaitsLease() || cluster.isLeaving }
}
