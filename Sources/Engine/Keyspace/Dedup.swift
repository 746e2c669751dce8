import Basics
import Wire

/// The results of writes that carried an Idempotency-Key, so that a retry is answered with the first result
/// (draft-ietf-httpapi-idempotency-key-header).
///
/// Bounded in age and number; the oldest is forgotten first. Each partition holds up to `limits.idempotencyKeys`. One
/// that is busy keeps more, as long as they take no more than `windowBytes`, and all of a core together no more than
/// `spareShares` times that number.
struct Dedup: ~Copyable {
  private static var windowBytes: Int { 1 << 20 }
  private static var spareShares: Int { 64 }

  /// By partition, once there is one.
  private var windows: UnsafeMutablePointer<ResultWindow>?
  /// How many results partitions have beyond their shares.
  private var surplus = 0
  /// Of the hashes of keys. No client knows it: it comes from the seed that Swift draws for each process.
  private let seed = UInt64(truncatingIfNeeded: Hasher().finalize())

  deinit {
    windows?.deinitialize(count: partitionCount)
    windows?.deallocate()
  }

  /// The first result of this key, what it is based on and until when it is remembered, or a refusal when the key was
  /// used with another request; nil when it is new. The result's value is valid until another result is remembered.
  func find(
    _ key: UnsafeRawBufferPointer, _ partition: PartitionID, _ request: Fingerprint, now: UInt64
  ) -> (result: OperationResult, basis: Revision, end: UInt64)? {
    guard let windows, let entry = windows[Int(partition.rawValue)].find(key, hash(key)), entry.end > now else {
      return nil
    }
    let result = entry.fingerprint.isSame(as: request) ? entry.result : OperationResult(.keyReused)
    return (result, entry.basis, entry.end)
  }

  /// Whether anything is remembered of a key, whose hash this is.
  @inline(__always)
  func has(_ key: UnsafeRawBufferPointer, _ hash: UInt64, _ partition: PartitionID) -> Bool {
    guard let windows else { return false }
    return windows[Int(partition.rawValue)].find(key, hash) != nil
  }

  /// Fetches what `has` and `remember` need of a key with this hash.
  @inline(__always)
  func prefetch(_ hash: UInt64, _ partition: PartitionID) {
    if let windows { windows[Int(partition.rawValue)].prefetch(hash) }
  }

  /// What is remembered of a partition, one after the other: see `ResultWindow.next`.
  func next(_ number: inout Int, of partition: PartitionID, now: UInt64) -> ResultWindow.Entry? {
    windows?[Int(partition.rawValue)].next(&number, now: now)
  }

  /// The number of results of a partition, including expired ones that still take memory.
  func count(of partition: PartitionID) -> Int { windows?[Int(partition.rawValue)].count ?? 0 }

  /// Forgets all results of a partition and frees their memory.
  mutating func forget(_ partition: PartitionID, limits: Limits) {
    guard let windows else { return }
    surplus -= windows[Int(partition.rawValue)].surplus(limits.idempotencyKeys)
    windows[Int(partition.rawValue)] = ResultWindow()
  }

  /// Remembers a result for the time that `limits` names. Returns its number among those of its partition.
  ///
  /// - Parameter hash: of the key, if it is known.
  @inline(__always) @discardableResult
  mutating func remember(
    _ key: UnsafeRawBufferPointer, _ partition: PartitionID, _ fingerprint: Fingerprint, _ result: OperationResult,
    basis: Revision, now: UInt64, limits: Limits, hash: UInt64? = nil
  ) -> Int {
    remember(
      key, hash ?? self.hash(key), partition, fingerprint, result, basis: basis, now: now,
      end: now &+ UInt64(limits.idempotencyWindow),
      share: limits.idempotencyKeys)
  }

  private mutating func remember(
    _ key: UnsafeRawBufferPointer, _ hash: UInt64, _ partition: PartitionID, _ fingerprint: Fingerprint,
    _ result: OperationResult, basis: Revision, now: UInt64, end: UInt64, share: Int
  ) -> Int {
    let window = (windows ?? begin()) + Int(partition.rawValue)
    let before = window.pointee.surplus(share)
    let number = window.pointee.insert(key, hash, fingerprint, result, basis: basis, end: end, now: now)
    while window.pointee.bytes > Dedup.windowBytes, window.pointee.surplus(share) > 0 { window.pointee.forgetFirst() }
    surplus &+= window.pointee.surplus(share) &- before
    if surplus > Dedup.spareShares &* share { evict(share) }
    return number
  }

  @inline(never)
  private mutating func begin() -> UnsafeMutablePointer<ResultWindow> {
    let new = UnsafeMutablePointer<ResultWindow>.allocate(capacity: partitionCount)
    for partition in 0..<partitionCount { (new + partition).initialize(to: ResultWindow()) }
    windows = new
    return new
  }

  /// Evicts from the fullest partitions until half of the spare capacity is free, which amortizes the cost.
  @inline(never)
  private mutating func evict(_ share: Int) {
    guard let windows else { return }
    let crowded = (0..<partitionCount).filter { windows[$0].surplus(share) > 0 }
    let most = Dedup.spareShares * share / 2 / crowded.count
    surplus = 0
    for partition in crowded {
      while windows[partition].surplus(share) > most { windows[partition].forgetFirst() }
      windows[partition].shrink()
      surplus += windows[partition].surplus(share)
    }
  }

  /// Of a key.
  func hash(_ key: UnsafeRawBufferPointer) -> UInt64 { xxh3(key.baseAddress, count: key.count, seed: seed) }

  /// What is wrong; nil if nothing is.
  func checkInvariants() -> String? {
    guard let windows else { return nil }
    for partition in 0..<partitionCount {
      if let problem = windows[partition].checkInvariants() { return problem }
    }
    return nil
  }
}
