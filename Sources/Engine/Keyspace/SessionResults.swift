import Basics
import Wire

/// The results of writes with a `SessionKey`. A result is freed when its client acknowledges it, and the session's
/// floor then refuses duplicates (RIFL: Lee et al., SOSP 2015).
///
/// Results are stored by session, since they are freed in that order. Replicas, journals and snapshots read them by
/// partition, through a list of references. A reference to a freed result yields a marker with the session's floor.
struct SessionResults: ~Copyable {
  struct Session: ~Copyable {
    fileprivate let id: SIMD2<UInt64>
    fileprivate let index: Int32
    /// References with a lower serial number belong to an earlier session at the same index.
    fileprivate let firstSerial: Int
    fileprivate(set) var floor: UInt64 = 0
    /// The highest sequence among its results.
    fileprivate var highest: UInt64 = 0
    /// When its newest result expires.
    fileprivate var end: UInt64 = 0
    /// The last compaction that kept a reference for its floor.
    fileprivate var compaction: Int = 0
    fileprivate(set) var results: ResultWindow = ResultWindow()

    /// Bytes of memory beside its results, including its entries in the tables.
    fileprivate static var overhead: Int { 232 }

    @inline(always) fileprivate var isOldestAcknowledged: Bool {
      guard let oldest: ResultWindow.Entry = results.first else { return false }
      return SessionKey.sequence(of: oldest.key) < floor
    }

    /// Does a bounded amount of work, so some may be left.
    @inline(never)
    fileprivate mutating func freeAcknowledged() {
      if highest < floor, results.forgetAllIfCheaper() { return }
      for _ in 0..<ResultWindow.forgottenPerInsert {
        guard isOldestAcknowledged else { return }
        results.forgetNext()
      }
    }
  }

  private struct Reference {
    let serial: Int
    /// In the session's window; -1 if the result was never stored.
    let number: Int
    let session: Int32
    let endSeconds: UInt32

    var end: UInt64 { UInt64(endSeconds) &* 1000 }
  }

  /// A partition's references, by ascending serial number.
  private struct References {
    var buffer: UnsafeMutableBufferPointer<Reference> = UnsafeMutableBufferPointer(start: nil, count: 0)
    var count: Int = 0
  }

  /// False while the cluster has nodes that ignore floors, and so need every result.
  var freesResults: Bool = true
  /// Bytes of memory that sessions, results and references take.
  private(set) var footprint: Int = 0
  private var sessions: [UnsafeMutablePointer<Session>?] = []
  private var freeIndices: [Int32] = []
  private var indices: HashPlaces = HashPlaces()
  /// The session of the last write, which is usually that of the next one.
  private var recent: UnsafeMutablePointer<Session>?
  /// Both are allocated with the first session.
  private var partitions: UnsafeMutablePointer<References>?
  private var marker: UnsafeMutableRawPointer?
  private var nextSerial: Int = 0
  private var compactions: Int = 0
  /// Where `trim` continues: at a partition, or after those at a session.
  private var trimCursor: Int = 0
  private let seed: UInt64 = UInt64(truncatingIfNeeded: Hasher().finalize())

  deinit {
    for case let session? in sessions { session.deinitialize(count: 1).deallocate() }
    for partition in 0..<partitionCount { partitions?[partition].buffer.deallocate() }
    partitions?.deallocate()
    marker?.deallocate()
  }

  // MARK: Sessions

  @inline(__always)
  func find(_ key: SessionKey) -> UnsafeMutablePointer<Session>? {
    if let recent, recent.pointee.id == key.session { return recent }
    return search(key.session)
  }

  private func search(_ id: SIMD2<UInt64>) -> UnsafeMutablePointer<Session>? {
    indices.find(hash(id)) { sessions[$0]!.pointee.id == id }.flatMap { sessions[$0] }
  }

  private func hash(_ id: SIMD2<UInt64>) -> UInt64 {
    withUnsafeBytes(of: id) { xxh3($0.baseAddress, count: $0.count, seed: seed) }
  }

  @inline(never)
  private mutating func open(_ id: SIMD2<UInt64>) -> UnsafeMutablePointer<Session> {
    if partitions == nil {
      partitions = .allocate(capacity: partitionCount)
      partitions!.initialize(repeating: References(), count: partitionCount)
      marker = .allocate(byteCount: ResultWindow.Entry.markerSize, alignment: 16)
    }
    let index: Int32 = freeIndices.popLast() ?? Int32(sessions.count)
    if index == sessions.count { sessions.append(nil) }
    let session: UnsafeMutablePointer<Session> = .allocate(capacity: 1)
    session.initialize(to: Session(id: id, index: index, firstSerial: nextSerial))
    sessions[Int(index)] = session
    indices.insert(hash(id), Int(index))
    footprint += Session.overhead
    return session
  }

  private mutating func close(_ session: UnsafeMutablePointer<Session>) {
    footprint -= Session.overhead + session.pointee.results.footprint
    indices.remove(hash(session.pointee.id), Int(session.pointee.index))
    (sessions[Int(session.pointee.index)], recent) = (nil, nil)
    freeIndices.append(session.pointee.index)
    session.deinitialize(count: 1).deallocate()
  }

  /// Raises a session's floor, and frees results below it.
  @inline(always)
  func acknowledge(below floor: UInt64, in session: UnsafeMutablePointer<Session>) {
    session.pointee.floor = max(session.pointee.floor, floor)
    if freesResults, session.pointee.isOldestAcknowledged { session.pointee.freeAcknowledged() }
  }

  /// Applies the key's floor, and saves its result unless that is acknowledged already.
  ///
  /// - Parameter insert: adds the result to a window, and returns its number.
  @inline(always)
  mutating func remember(
    _ key: SessionKey, in partition: PartitionID, end: UInt64, now: UInt64, insert: (inout ResultWindow) -> Int
  ) {
    let session: UnsafeMutablePointer<Session> = find(key) ?? open(key.session)
    recent = session
    session.pointee.end = max(session.pointee.end, end)
    acknowledge(below: key.floor, in: session)
    var number: Int = -1
    if key.sequence >= (freesResults ? session.pointee.floor : 1) {
      let (before, next): (Int, Int) = (session.pointee.results.footprint, session.pointee.results.nextNumber)
      number = insert(&session.pointee.results)
      session.pointee.highest = max(session.pointee.highest, key.sequence)
      footprint &+= session.pointee.results.footprint &- before
      guard number == next else { return }  // a repeated result has its reference
    }
    let references: UnsafeMutablePointer<References> = partitions.unsafelyUnwrapped + Int(partition.rawValue)
    if references.pointee.count == references.pointee.buffer.count { compact(references, cutoff: now) }
    references.pointee.buffer[references.pointee.count] = Reference(
      serial: nextSerial, number: number, session: session.pointee.index,
      endSeconds: UInt32(clamping: (end &+ 999) / 1000))
    references.pointee.count &+= 1
    nextSerial &+= 1
  }

  // MARK: Partitions

  /// An upper bound on the entries that `next` returns for a partition.
  func count(of partition: PartitionID) -> Int { partitions?[Int(partition.rawValue)].count ?? 0 }

  /// Whether a partition has a reference with at least this serial number.
  @inline(always)
  func hasMore(from serial: Int, of partition: PartitionID) -> Bool {
    guard let references: References = partitions?[Int(partition.rawValue)], references.count > 0 else { return false }
    return references.buffer[references.count &- 1].serial >= serial
  }

  /// Returns a partition's next result or marker, which is valid until the next call, and advances `serial`.
  func next(_ serial: inout Int, of partition: PartitionID, now: UInt64) -> ResultWindow.Entry? {
    guard let references: References = partitions?[Int(partition.rawValue)] else { return nil }
    for position in Self.position(of: serial, in: references)..<references.count {
      let reference: Reference = references.buffer[position]
      serial = reference.serial &+ 1
      guard reference.end > now, let session: UnsafeMutablePointer<Session> = session(of: reference) else { continue }
      if let entry: ResultWindow.Entry = session.pointee.results[reference.number] { return entry }
      return withUnsafeBytes(of: SessionKey.marker(of: session.pointee.id, floor: session.pointee.floor)) {
        ResultWindow.Entry(marker: $0, partition, end: reference.end, in: marker.unsafelyUnwrapped)
      }
    }
    return nil
  }

  /// The first reference with at least this serial number. The search starts at the end, where most readers are.
  @inline(__always)
  private static func position(of serial: Int, in references: References) -> Int {
    var (low, high, step): (Int, Int, Int) = (0, references.count, 1)
    while low < high {
      let probe: Int = max(high &- step, (low &+ high) &>> 1)
      guard references.buffer[probe].serial >= serial else {
        low = probe &+ 1
        continue
      }
      (high, step) = (probe, references.count &- probe)
    }
    return low
  }

  @inline(__always)
  private func session(of reference: Reference) -> UnsafeMutablePointer<Session>? {
    guard let session: UnsafeMutablePointer<Session> = sessions[Int(reference.session)] else { return nil }
    return session.pointee.firstSerial <= reference.serial ? session : nil
  }

  /// Keeps the references to stored results, and each session's last reference to a freed one. Leaves free space.
  @inline(never)
  private mutating func compact(_ references: UnsafeMutablePointer<References>, cutoff: UInt64) {
    compactions += 1
    let (old, count): (UnsafeMutableBufferPointer<Reference>, Int) = (
      references.pointee.buffer, references.pointee.count
    )
    var start: Int = count
    for position in (0..<count).reversed() where old[position].end > cutoff {
      guard let session: UnsafeMutablePointer<Session> = session(of: old[position]) else { continue }
      if session.pointee.results[old[position].number] == nil {
        guard exchange(&session.pointee.compaction, with: compactions) != compactions else { continue }
      }
      start &-= 1
      old[start] = old[position]
    }
    let kept: Int = count - start
    let fits: Bool = kept + kept / 4 + 8 <= old.count && old.count <= 2 * kept + 32
    let new: UnsafeMutableBufferPointer<Reference> = fits ? old : .allocate(capacity: kept + kept / 2 + 16)
    if kept > 0 { new.baseAddress!.moveInitialize(from: old.baseAddress! + start, count: kept) }
    if !fits { old.deallocate() }
    footprint += (new.count - old.count) * MemoryLayout<Reference>.stride
    references.pointee = References(buffer: new, count: kept)
  }

  /// Forgets the results of a partition.
  mutating func forget(_ partition: PartitionID) {
    guard let partitions else { return }
    let references: References = exchange(&partitions[Int(partition.rawValue)], with: References())
    for reference in references.buffer.prefix(references.count) {
      session(of: reference)?.pointee.results.remove(reference.number)
    }
    footprint -= references.buffer.count * MemoryLayout<Reference>.stride
    references.buffer.deallocate()
  }

  /// Forgets everything that expires by `cutoff`. Returns false if it must be called again to finish.
  ///
  /// - Parameter forgottenEnd: is raised to the expiry of each unacknowledged result that is forgotten.
  mutating func trim(cutoff: UInt64, budget: inout Int, forgottenEnd: inout UInt64) -> Bool {
    guard let partitions else { return true }
    while trimCursor < partitionCount + sessions.count {
      if trimCursor < partitionCount {
        let references: UnsafeMutablePointer<References> = partitions + trimCursor
        if references.pointee.count > 0, references.pointee.buffer[0].end <= cutoff {
          budget -= references.pointee.count
          compact(references, cutoff: cutoff)
        }
      } else if let session: UnsafeMutablePointer<Session> = sessions[trimCursor - partitionCount] {
        while let end: UInt64 = session.pointee.results.first?.end, end <= cutoff {
          guard budget > 0 else { return false }
          session.pointee.results.forgetNext()
          (budget, forgottenEnd) = (budget - 1, max(forgottenEnd, end))
        }
        footprint -= session.pointee.results.footprint
        session.pointee.results.shrink()
        footprint += session.pointee.results.footprint
        if session.pointee.end <= cutoff { close(session) }
      }
      (trimCursor, budget) = (trimCursor + 1, budget - 1)
      guard budget > 0 else { return false }
    }
    trimCursor = 0
    return true
  }

  /// Describes a violated invariant, if there is one.
  func checkInvariants() -> String? {
    guard let partitions else { return nil }
    var total: Int =
      (0..<partitionCount).reduce(0) { $0 + partitions[$1].buffer.count } * MemoryLayout<Reference>.stride
    for case let session? in sessions {
      if let problem: String = session.pointee.results.checkInvariants() { return problem }
      total += Session.overhead + session.pointee.results.footprint
    }
    return total == footprint ? nil : "sessions take \(total) bytes, counted as \(footprint)"
  }
}
