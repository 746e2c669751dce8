import Basics
import Wire

/// The results of writes that carried an Idempotency-Key, so that a retry is answered with the first result
/// (draft-ietf-httpapi-idempotency-key-header).
///
/// A result is always kept for `Limits.guaranteedRetryWindow`; new writes are refused if those don't fit.
/// Older results stay until `limits.idempotencyWindow` is over, or until `trim` needs their memory.
struct Dedup: ~Copyable {
  /// Bytes of a partition beyond which only guaranteed results are kept, since a new stream sends all of them.
  private static var windowBytes: Int { 1 << 20 }
  /// Results that one call of `trim` forgets at most.
  private static var trimSlice: Int { 8192 }

  /// By partition, once there is one.
  private var windows: UnsafeMutablePointer<ResultWindow>?
  /// Bytes of memory that all results take.
  private(set) var footprint = 0
  /// When the newest result that was forgotten early would have expired.
  private var forgottenEnd: UInt64 = 0
  /// The partition at which `trim` continues.
  private var trimCursor = 0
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

  /// Bytes of memory that the results of a partition take.
  func footprint(of partition: PartitionID) -> Int { windows?[Int(partition.rawValue)].footprint ?? 0 }

  /// The age in milliseconds up to which every result is still known.
  func window(now: UInt64, limits: Limits) -> Int {
    max(0, limits.idempotencyWindow - Int(forgottenEnd - min(forgottenEnd, now)))
  }

  /// Forgets all results of a partition and frees their memory.
  mutating func forget(_ partition: PartitionID) {
    guard let windows else { return }
    footprint -= windows[Int(partition.rawValue)].footprint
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
    let before = window.pointee.footprint
    let number = window.pointee.insert(key, hash, fingerprint, result, basis: basis, end: end, now: now)
    for _ in 0..<ResultWindow.forgottenPerInsert {
      guard window.pointee.bytes > Dedup.windowBytes, window.pointee.count > share,
        forgetOldest(of: window, newestEnd: end)
      else { break }
    }
    footprint &+= window.pointee.footprint &- before
    return number
  }

  @inline(never)
  private mutating func begin() -> UnsafeMutablePointer<ResultWindow> {
    let new = UnsafeMutablePointer<ResultWindow>.allocate(capacity: partitionCount)
    for partition in 0..<partitionCount { (new + partition).initialize(to: ResultWindow()) }
    windows = new
    return new
  }

  /// Forgets a partition's oldest result unless it is guaranteed. `newestEnd` is the end of a result saved now.
  private mutating func forgetOldest(of window: UnsafeMutablePointer<ResultWindow>, newestEnd: UInt64) -> Bool {
    guard let end = window.pointee.firstEnd, end &+ Limits.guaranteedRetryWindow < newestEnd else { return false }
    forgottenEnd = max(forgottenEnd, end)
    window.pointee.forgetNext()
    return true
  }

  /// Forgets expired results, and those beyond `share` per partition that are no longer guaranteed. Returns false if it
  /// must be called again to finish.
  mutating func trim(to share: Int, now: UInt64, limits: Limits) -> Bool {
    guard let windows else { return true }
    var left = Dedup.trimSlice
    while trimCursor < partitionCount {
      let window = windows + trimCursor
      while left > 0, let end = window.pointee.firstEnd {
        if end <= now {
          window.pointee.forgetNext()
        } else {
          guard window.pointee.count > share,
            forgetOldest(of: window, newestEnd: now + UInt64(limits.idempotencyWindow))
          else { break }
        }
        left -= 1
      }
      guard left > 0 else { return false }
      footprint -= window.pointee.footprint
      window.pointee.shrink()
      footprint += window.pointee.footprint
      trimCursor += 1
    }
    trimCursor = 0
    return true
  }

  /// Of a key.
  func hash(_ key: UnsafeRawBufferPointer) -> UInt64 { xxh3(key.baseAddress, count: key.count, seed: seed) }

  /// What is wrong; nil if nothing is.
  func checkInvariants() -> String? {
    guard let windows else { return nil }
    for partition in 0..<partitionCount {
      if let problem = windows[partition].checkInvariants() { return problem }
    }
    let total = (0..<partitionCount).reduce(0) { $0 + windows[$1].footprint }
    return total == footprint ? nil : "results take \(total) bytes, counted as \(footprint)"
  }
}
