import Basics

/// A kind of large buffer outside the store. Each has its own limit, so a request that holds one kind can wait for
/// another without deadlock.
package enum BufferPool: Int, CaseIterable, Sendable {
  /// Request bodies that are being received.
  case bodies
  /// Batches in progress, and their unsent responses.
  case batches
  /// Pages of listings and logs, and batches that are much larger than estimated.
  case pages
  /// Large frames that are being received. They do not queue behind bodies, which may be much longer.
  case frames
}

/// Which buffers of stalled clients a node needs back.
struct BufferShortage {
  /// Bytes in transit are near their limit.
  var isHeapShort: Bool
  /// Removed values that are still being sent take much of a full store.
  var isStoreShort: Bool
  /// Bodies or frames wait for their pool.
  var areUploadsWaiting: Bool
}

/// The bytes that all cores of a node have reserved in each `BufferPool`, and the cores that wait for more.
///
/// A reservation of any size succeeds while its pool is below the limit, so one reservation per node can exceed it.
package struct BufferLedger: Sendable {
  /// Bytes of `--memory` that data does not use. The pools may borrow a part of them.
  package var freeBytes: Int = 0
  /// Bytes in transit, whether reserved or not, and bytes of removed values that are still being sent.
  var heldBytes: Int = 0
  var pinnedBytes: Int = 0
  private let memory: Int
  private var reserved: SIMD4<Int> = .zero
  /// By pool, in the order of their turns.
  private var waitingCores: [[Int]] = BufferPool.allCases.map { _ in [] }

  package init(memory: Int) { self.memory = memory }

  /// Whether nothing is reserved and no core waits.
  var isEmpty: Bool { reserved == .zero && waitingCores.allSatisfy(\.isEmpty) }

  /// Bytes of a pool in a full node.
  static func allowance(memory: Int) -> Int { Limits.bufferBytes + memory / 64 }

  /// Bytes by which a pool exceeds its limit; negative if it has capacity.
  func excess(of pool: BufferPool) -> Int {
    let own: Int = reserved[pool.rawValue] - Self.allowance(memory: memory) - borrowedBytes
    // A body may cause a response that cannot wait, as a worker's reply does.
    return pool == .bodies ? max(own, heldBytes - heldLimit) : own
  }

  /// What each pool may take of the free memory. A full store has unused pages too, and they are resident.
  private var borrowedBytes: Int { max(0, freeBytes - memory / 4) / 6 }

  /// The limit of `heldBytes`: that of three pools, but reservations alone never reach it.
  var heldLimit: Int {
    let pool: Int = Self.allowance(memory: memory) + borrowedBytes
    return max(3 * pool, reserved.wrappedSum() + pool)
  }

  var shortage: BufferShortage {
    BufferShortage(
      // Reservations have limits of their own.
      isHeapShort: heldBytes * 4 > heldLimit * 3 && heldBytes > reserved.wrappedSum(),
      isStoreShort: pinnedBytes > memory / 8 && borrowedBytes == 0,
      areUploadsWaiting: [BufferPool.bodies, .frames].contains { !waitingCores[$0.rawValue].isEmpty })
  }

  /// Reserves bytes, or else queues the core until it succeeds or calls `stopWaiting`.
  mutating func reserve(_ bytes: Int, in pool: BufferPool, core: Int) -> Bool {
    let first: Int? = waitingCores[pool.rawValue].first
    guard excess(of: pool) < 0, first ?? core == core else {
      if !waitingCores[pool.rawValue].contains(core) { waitingCores[pool.rawValue].append(core) }
      return false
    }
    if first != nil { waitingCores[pool.rawValue].removeFirst() }
    adjust(pool, by: bytes)
    return true
  }

  /// Changes a reservation regardless of the limit.
  mutating func adjust(_ pool: BufferPool, by bytes: Int) { reserved[pool.rawValue] += bytes }

  mutating func stopWaiting(for pool: BufferPool, core: Int) { waitingCores[pool.rawValue].removeAll { $0 == core } }

  /// The waiting core whose reservation would succeed now.
  package func readyCore(for pool: BufferPool) -> Int? {
    excess(of: pool) < 0 ? waitingCores[pool.rawValue].first : nil
  }
}

/// A `BufferLedger` that several threads use.
package protocol SharedBufferLedger: AnyObject, Sendable {
  /// Runs `body` with exclusive access, and then wakes the cores that are ready.
  func update(_ body: (inout BufferLedger) -> Void)
}
