import Basics
import Wire

/// The results of writes that carried an Idempotency-Key, so that a retry is answered with the first result
/// (draft-ietf-httpapi-idempotency-key-header).
///
/// A result is always kept for `Limits.guaranteedRetryWindow`; new writes are refused if those don't fit.
/// Older results stay until `limits.idempotencyWindow` is over, or until `trim` needs their memory. Clients can
/// free results earlier: see `SessionResults`.
struct Dedup: ~Copyable {
  /// Bytes of a partition beyond which only guaranteed results are kept, since a new stream sends all of them.
  private static var windowBytes: Int { 1 << 20 }
  /// Results that one call of `trim` forgets at most.
  private static var trimSlice: Int { 8192 }

  /// By partition, once there is one.
  private var windows: UnsafeMutablePointer<ResultWindow>?
  private var windowsFootprint: Int = 0
  var sessions: SessionResults = SessionResults()
  /// Bytes of memory that all results take.
  @inline(__always) var footprint: Int { windowsFootprint &+ sessions.footprint }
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
    let found: ResultWindow.Entry?
    if let sessionKey: SessionKey = SessionKey(key) {
      let session: UnsafeMutablePointer<SessionResults.Session>? = sessions.find(sessionKey)
      guard sessionKey.sequence >= max(sessionKey.floor, session?.pointee.floor ?? 0) else {
        return (OperationResult(.acknowledged), Revision(before: partition), .max)
      }
      found = session?.pointee.results.find(key, hash(key))
    } else {
      found = windows?[Int(partition.rawValue)].find(key, hash(key))
    }
    guard let entry: ResultWindow.Entry = found, entry.end > now else { return nil }
    if entry.fingerprint.isSame(as: request) { return (entry.result, entry.basis, entry.end) }
    // A session's write has moved to another partition if its map has got another mode.
    let hasMoved: Bool = entry.basis.partition != partition && entry.result.status.isSuccess
    return (OperationResult(hasMoved ? .lapsed : .keyReused), entry.basis, entry.end)
  }

  /// Whether anything is remembered of a key, whose hash this is.
  @inline(always)
  func has(_ key: UnsafeRawBufferPointer, _ hash: UInt64, _ partition: PartitionID) -> Bool {
    if let sessionKey: SessionKey = SessionKey(key) {
      guard sessionKey.sequence >= sessionKey.floor else { return true }
      guard let session: UnsafeMutablePointer<SessionResults.Session> = sessions.find(sessionKey) else { return false }
      return sessionKey.sequence < session.pointee.floor || session.pointee.results.find(key, hash) != nil
    }
    guard let windows else { return false }
    return windows[Int(partition.rawValue)].find(key, hash) != nil
  }

  /// Fetches what `has` and `remember` need of a key with this hash.
  @inline(__always)
  func prefetch(_ hash: UInt64, _ partition: PartitionID) {
    if let windows { windows[Int(partition.rawValue)].prefetch(hash) }
  }

  /// Returns a partition's next result, which is valid until the next call, and advances the cursor.
  @inline(__always)
  func next(_ cursor: inout SavedCursor, of partition: PartitionID, now: UInt64) -> ResultWindow.Entry? {
    if let entry: ResultWindow.Entry = windows?[Int(partition.rawValue)].next(&cursor.number, now: now) { return entry }
    return sessions.next(&cursor.serial, of: partition, now: now)
  }

  /// False if `next` would return nil.
  @inline(always)
  func hasMore(after cursor: SavedCursor, of partition: PartitionID) -> Bool {
    cursor.number < windows?[Int(partition.rawValue)].nextNumber ?? 0
      || sessions.hasMore(from: cursor.serial, of: partition)
  }

  /// The number of results of a partition, including expired ones that still take memory.
  func count(of partition: PartitionID) -> Int {
    (windows?[Int(partition.rawValue)].count ?? 0) + sessions.count(of: partition)
  }

  /// The approximate memory of a partition's results with ordinary keys.
  func bytes(of partition: PartitionID) -> Int { windows?[Int(partition.rawValue)].bytes ?? 0 }

  /// The approximate size of all results of a partition in a journal.
  func journalBytes(of partition: PartitionID) -> Int {
    (windows?[Int(partition.rawValue)].footprint ?? 0) / 2 + sessions.count(of: partition)
      * ResultWindow.Entry.markerSize
  }

  /// The age in milliseconds up to which every result is still known.
  func window(now: UInt64, limits: Limits) -> Int {
    max(0, limits.idempotencyWindow - Int(forgottenEnd - min(forgottenEnd, now)))
  }

  /// Forgets all results of a partition and frees their memory.
  mutating func forget(_ partition: PartitionID) {
    sessions.forget(partition)
    guard let windows else { return }
    windowsFootprint -= windows[Int(partition.rawValue)].footprint
    windows[Int(partition.rawValue)] = ResultWindow()
  }

  /// Remembers a result for the time that `limits` names.
  mutating func remember(
    _ key: UnsafeRawBufferPointer, _ partition: PartitionID, _ fingerprint: Fingerprint, _ result: OperationResult,
    basis: Revision, now: UInt64, limits: borrowing Limits
  ) {
    let (hash, end): (UInt64, UInt64) = (hash(key), now &+ UInt64(limits.idempotencyWindow))
    remember(key, partition, now: now, end: end, share: limits.idempotencyKeys) {
      $0.insert(key, hash, fingerprint, result, basis: basis, end: end, now: now)
    }
  }

  /// The same for a success that consists of a status and a revision, as that of a put does.
  @inline(always)
  mutating func remember(
    _ key: UnsafeRawBufferPointer, _ hash: UInt64, _ fingerprint: Fingerprint, stored status: Status,
    _ revision: Revision, now: UInt64, limits: borrowing Limits
  ) {
    let end: UInt64 = now &+ UInt64(limits.idempotencyWindow)
    remember(key, revision.partition, now: now, end: end, share: limits.idempotencyKeys) {
      $0.insert(key, hash, fingerprint, stored: status, revision, end: end, now: now)
    }
  }

  @inline(always)
  private mutating func remember(
    _ key: UnsafeRawBufferPointer, _ partition: PartitionID, now: UInt64, end: UInt64, share: Int,
    insert: (inout ResultWindow) -> Int
  ) {
    if let sessionKey: SessionKey = SessionKey(key) {
      return sessions.remember(sessionKey, in: partition, end: end, now: now, insert: insert)
    }
    let window = (windows ?? begin()) + Int(partition.rawValue)
    let before = window.pointee.footprint
    _ = insert(&window.pointee)
    for _ in 0..<ResultWindow.forgottenPerInsert {
      guard window.pointee.bytes > Dedup.windowBytes, window.pointee.count > share,
        forgetOldest(of: window, newestEnd: end)
      else { break }
    }
    windowsFootprint &+= window.pointee.footprint &- before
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
    guard let end = window.pointee.first?.end, end &+ Limits.guaranteedRetryWindow < newestEnd else { return false }
    forgottenEnd = max(forgottenEnd, end)
    window.pointee.forgetNext()
    return true
  }

  /// Forgets expired results, and those beyond `share` per partition that are no longer guaranteed. Returns false if it
  /// must be called again to finish.
  ///
  /// - Parameter sessionBytes: beyond this footprint, sessions keep only what is guaranteed.
  mutating func trim(to share: Int, sessionBytes: Int = .max, now: UInt64, limits: Limits) -> Bool {
    var left = Dedup.trimSlice
    while let windows, trimCursor < partitionCount {
      let window = windows + trimCursor
      while left > 0, let end = window.pointee.first?.end {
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
      windowsFootprint -= window.pointee.footprint
      window.pointee.shrink()
      windowsFootprint += window.pointee.footprint
      trimCursor += 1
    }
    let optional: Int = max(0, limits.idempotencyWindow - Int(Limits.guaranteedRetryWindow) - 1)
    let cutoff: UInt64 = share == 0 || sessions.footprint > sessionBytes ? now + UInt64(optional) : now
    guard sessions.trim(cutoff: cutoff, budget: &left, forgottenEnd: &forgottenEnd) else { return false }
    trimCursor = 0
    return true
  }

  /// Of a key.
  @inline(always)
  func hash(_ key: UnsafeRawBufferPointer) -> UInt64 {
    SessionKey.hash(key, seed: seed) ?? xxh3(key.baseAddress, count: key.count, seed: seed)
  }

  /// What is wrong; nil if nothing is.
  func checkInvariants() -> String? {
    if let problem: String = sessions.checkInvariants() { return problem }
    guard let windows else { return nil }
    for partition in 0..<partitionCount {
      if let problem = windows[partition].checkInvariants() { return problem }
    }
    let total = (0..<partitionCount).reduce(0) { $0 + windows[$1].footprint }
    return total == windowsFootprint ? nil : "results take \(total) bytes, counted as \(windowsFootprint)"
  }
}
