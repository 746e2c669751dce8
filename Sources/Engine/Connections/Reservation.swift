import Basics

/// The memory that one request holds in the transit account.
///
/// It cannot be copied and only `CoreLedger` changes it, so a request returns exactly what it has taken.
package struct Reservation: ~Copyable {
  /// The pool of its grant; nil if it has none.
  package fileprivate(set) var pool: BufferPool?
  /// Bytes that it was granted in that pool.
  package fileprivate(set) var granted: Int = 0
  /// Bytes that its buffers occupy. Small buffers need no grant.
  package fileprivate(set) var used: Int = 0

  package init() {}
}

/// The bytes that a core's reservations and counted blocks occupy.
struct BufferTotal {
  fileprivate(set) var bytes: Int = 0
  /// `Limits.collectedBytes`.
  fileprivate let limit: Int

  init(limit: Int) { self.limit = limit }
}

extension CoreLedger {
  /// Bytes that this core's buffers may still grow by, even if the node has more unused memory.
  @inline(__always) package var capacity: Int { buffers.limit &- buffers.bytes }

  /// Replaces a reservation's grant by the one that was just made to its owner. Returns false if there is none.
  @discardableResult
  package mutating func takeGrant(in pool: BufferPool, for owner: Owner, into reservation: inout Reservation) -> Bool {
    let bytes: Int = takeGrant(in: pool, for: owner)
    guard bytes > 0 else { return false }
    releaseGrant(of: &reservation)
    (reservation.pool, reservation.granted) = (pool, bytes)
    return true
  }

  /// Enlarges a grant that was too small, unless the pool exceeds its limit by more than `tolerance` bytes.
  package mutating func extend(_ reservation: inout Reservation, in pool: BufferPool, to bytes: Int, tolerance: Int)
    -> Bool
  {
    precondition(reservation.pool ?? pool == pool, "a reservation is in one pool")
    guard extend(pool, by: bytes - reservation.granted, tolerance: tolerance) else { return false }
    (reservation.pool, reservation.granted) = (pool, bytes)
    return true
  }

  /// Returns the part of a grant that exceeds `bytes`.
  package mutating func shrink(_ reservation: inout Reservation, to bytes: Int) {
    guard let pool: BufferPool = reservation.pool, bytes < reservation.granted else { return }
    adjust(pool, by: bytes - exchange(&reservation.granted, with: bytes))
  }

  /// Records the size that a reservation's buffers have now.
  @inline(__always)
  package mutating func use(_ bytes: Int, of reservation: inout Reservation) {
    buffers.bytes += bytes - exchange(&reservation.used, with: bytes)
  }

  /// Returns a reservation's grant. Its buffers still count.
  mutating func releaseGrant(of reservation: inout Reservation) {
    shrink(&reservation, to: 0)
    reservation.pool = nil
  }

  /// Returns all that a reservation holds.
  package mutating func release(_ reservation: inout Reservation) {
    releaseGrant(of: &reservation)
    use(0, of: &reservation)
  }

  // Output chunks and mail are plain memory, and cannot hold a reservation. A block in them counts by its own size.

  /// Takes over a heap block, which counts until `free`. In a pool, it replaces the grant under which it was built.
  package mutating func adopt(_ block: UnsafeRawBufferPointer, in pool: BufferPool? = nil) -> Pin {
    buffers.bytes += block.count
    if let pool { adjust(pool, by: block.count) }
    return Pin(kind: .counted, core: 0, segment: UInt32((pool?.rawValue ?? -1) + 1))
  }

  /// Allocates a block that counts until `free`.
  mutating func allocate(_ count: Int) -> UnsafeMutableRawBufferPointer {
    buffers.bytes += count
    return UnsafeMutableRawBufferPointer(start: .allocate(byteCount: max(1, count), alignment: 16), count: count)
  }

  /// Frees a block of `adopt` or `allocate`.
  @inline(never)
  mutating func free(_ block: UnsafeRawBufferPointer, _ pin: Pin = .counted) {
    buffers.bytes -= block.count
    if let pool: BufferPool = BufferPool(rawValue: Int(pin.segment) - 1) { adjust(pool, by: -block.count) }
    block.baseAddress?.deallocate()
  }
}
