import Wire

// Decides how much memory a write may use, by what it does to the size of the data.
//
// A log needs new pages even for a write that replaces as much as it adds, and cleaning regains them only once enough
// is dead. Such writes may therefore exceed the limit by `overdraftPages`. New data waits until that is repaid.
extension Store {
  /// Bytes of the longest counter.
  private static var counterBytes: Int { 20 }

  /// The claim of a record of `room` bytes that replaces one of `old.room` bytes.
  static func claim(room: Int, value: Int, replacing old: (room: Int, value: Int)) -> Claim {
    if room <= old.room { return .replacement }
    let isMinor = room <= old.room + RecordLayout.padded(RecordView.touchRoom) && value <= max(old.value, counterBytes)
    return isMinor && old.room > 0 ? .adjustment : .write
  }

  /// Returns the claim of a put, or throws if it is refused whatever free space the log has.
  ///
  /// - Parameter mayAddData: false if a replica of the partition is full.
  @inline(never)
  mutating func admit(_ key: KeyRef, room: Int, value: Int, mayAddData: Bool) throws(StoreError) -> Claim {
    if isInRun { return .removal }
    guard checksWrites || !mayAddData || !fits(PageAllocator.pages(room + 2 << 20)) else { return .write }
    let old = peek(key).map { (room: $0.room, value: $0.value.count) } ?? (room: 0, value: 0)
    let claim: Claim = Store.claim(room: room, value: value, replacing: old)
    return try admit(claim, key, growth: room - old.room, mayAddData: mayAddData)
  }

  /// The same for a claim that is already known.
  mutating func admit(_ claim: Claim, _ key: KeyRef, growth: Int, mayAddData: Bool) throws(StoreError) -> Claim {
    if claim == .write && hasQuotas { try checkQuota(of: key, growth: growth) }
    if claim == .write && !mayAddData { throw .replicaFull }
    if isEvicting { return .write }
    return claim
  }

  /// Throws if new data would use free space in pages that were taken from the overdraft. It may clean the log.
  mutating func repayOverdraft(before claim: Claim, time: UInt64) throws(StoreError) {
    guard isOverdrawn, claim == .write else { return }
    guard fits(0) || makeRoom(0, time: time) else { throw .full }
    isOverdrawn = false
  }

  /// The claim of a value that is about to be received. If another core has the key, that core decides at the end.
  func claim(staging key: KeyRef, value: Int) -> Claim {
    guard !isEvicting, partitionTotal > 0 else { return .write }
    guard 0..<partitionTotal ~= Int(key.partition.rawValue) - firstPartition else { return .adjustment }
    return value <= peek(key)?.value.count ?? -1 ? .replacement : .write
  }

  /// Whether a write should wait for the memory of replaced values, which is free once their successors are committed.
  /// It leaves the overdraft to the copies of other nodes' writes.
  func awaitsCommits(toWrite bytes: Int) -> Bool {
    let count: Int = PageAllocator.pages(bytes)
    return !isEvicting && !fits(count) && fits(count - victimBytes >> PageAllocator.pageShift)
  }

  /// Whether so much of the overdraft is used that cleaning has to accept small gains.
  var isDeepInOverdraft: Bool { isOverdrawn && !fits(overdraftPages / 2, for: .replacement) }
}
