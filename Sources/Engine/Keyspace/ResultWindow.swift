import Basics
import Wire

/// The remembered results of one partition or session, the oldest first, one behind the other in a buffer. A table
/// finds them by the hashes of their keys.
///
/// A result is a head and its key. What follows depends on its `Layout`.
struct ResultWindow: ~Copyable {
  fileprivate enum Layout: UInt8 {
    /// A status and a revision, both in the head.
    case plain
    /// The same with a short value, such as a counter: u8 length, u8 content type, and the value.
    case short
    /// An `OperationResult` and its value.
    case whole
  }

  fileprivate struct Head {
    /// When it is forgotten, milliseconds since 1970; 0 if it is void, because its write was executed again later.
    var end: UInt64
    var fingerprint: Fingerprint
    /// The record that it is the result of, or the last there was when the write was refused: without it the result is
    /// void.
    var basis: Revision
    var hash: UInt32
    var keyCount: UInt16
    /// Of an entry without a whole result: by how much its status exceeds 200.
    var success: UInt8
    var layout: Layout

    @inline(always)
    init(
      _ layout: Layout, _ status: Status, _ key: UnsafeRawBufferPointer, _ hash: UInt64, _ fingerprint: Fingerprint,
      _ basis: Revision, end: UInt64
    ) {
      (self.layout, self.fingerprint, self.basis, self.end) = (layout, fingerprint, basis, end)
      (self.hash, keyCount) = (UInt32(truncatingIfNeeded: hash), UInt16(key.count))
      success = UInt8(truncatingIfNeeded: status.rawValue &- Status.ok.rawValue)
    }

    var status: Status { Status(rawValue: Status.ok.rawValue &+ UInt16(success)) }
  }

  /// A result in the buffer, which stays there until the window is changed.
  struct Entry {
    fileprivate let head: UnsafeMutablePointer<Head>
  }

  /// Results that are forgotten at most when one is added, which bounds the pause after a burst.
  static var forgottenPerInsert: Int { 256 }
  /// Bytes of the smallest buffer.
  private static var smallest: Int { 256 }

  private var base: UnsafeMutableRawPointer?
  /// Bytes of the buffer, and where in it the oldest result begins and the newest ends.
  private var capacity = 0
  private var start = 0
  private var end = 0
  /// Bytes that were in front of those in the buffer. A result's number is how many eights of bytes are before it.
  private var gone = 0
  private var numbers = HashPlaces()
  /// What the results count for in `Dedup.windowBytes`.
  private(set) var bytes = 0

  /// How many results there are.
  var count: Int { numbers.count }

  deinit { base?.deallocate() }

  /// Bytes of memory that it takes.
  var footprint: Int { capacity &+ numbers.footprint }

  /// The oldest result, which may be void.
  @inline(__always) var first: Entry? { start < end ? entry(at: start) : nil }

  var hasForgotten: Bool { number(at: start) > 0 }

  /// The number that a new result gets.
  @inline(__always) var nextNumber: Int { number(at: end) }

  /// The result with this number, unless it was forgotten.
  @inline(__always)
  subscript(number: Int) -> Entry? {
    let offset: Int = number &<< 3 &- gone
    return offset >= start && !entry(at: offset).isVoid ? entry(at: offset) : nil
  }

  // MARK: Places

  @inline(__always)
  private func entry(at offset: Int) -> Entry {
    Entry(head: (base.unsafelyUnwrapped + offset).assumingMemoryBound(to: Head.self))
  }

  @inline(__always)
  private func number(at offset: Int) -> Int { (gone &+ offset) &>> 3 }

  /// Where the result of this number is, of which 32 bits are known.
  @inline(__always)
  private func offset(of number: Int) -> Int {
    Int(UInt32(truncatingIfNeeded: number &- gone &>> 3)) &<< 3
  }

  /// The result of a key, whose hash this is.
  @inline(__always)
  func find(_ key: UnsafeRawBufferPointer, _ hash: UInt64) -> Entry? {
    let number = numbers.find(hash) { number in
      let known = entry(at: offset(of: number)).key
      return known.count == key.count
        && bytesEqual(known.baseAddress.unsafelyUnwrapped, key.baseAddress.unsafelyUnwrapped, key.count)
    }
    return number.map { entry(at: offset(of: $0)) }
  }

  /// Fetches what another result needs: where its key is looked for, where it goes, and the oldest one, which may be
  /// forgotten for it.
  @inline(__always)
  func prefetch(_ hash: UInt64) {
    guard let base else { return }
    numbers.prefetch(hash)
    Wire.prefetch(base + start)
    Wire.prefetch(base + end)
  }

  /// The first result from a number on whose time isn't over; nil if there is none.
  ///
  /// - Parameter number: 0 for the oldest. Then it is that of the result behind.
  func next(_ number: inout Int, now: UInt64) -> Entry? {
    var offset = max(start, number &<< 3 &- gone)
    while offset < end {
      let entry = entry(at: offset)
      offset += entry.size
      if entry.end > now {
        number = self.number(at: offset)
        return entry
      }
    }
    return nil
  }

  // MARK: Changes

  /// Adds a result, and forgets those whose time is over. Returns its number.
  ///
  /// - Parameters:
  ///   - key: not empty.
  ///   - basis: see `Entry.basis`.
  ///   - end: see `Entry.end`.
  mutating func insert(
    _ key: UnsafeRawBufferPointer, _ hash: UInt64, _ fingerprint: Fingerprint, _ result: OperationResult,
    basis: Revision,
    end time: UInt64, now: UInt64
  ) -> Int {
    let layout = result.layout(basis: basis)
    let head = Head(layout, result.status, key, hash, fingerprint, basis, end: time)
    let size = Entry.size(layout, key: key.count, value: result.essence.count)
    if let known = find(key, hash) {
      let number = number(at: UnsafeMutableRawPointer(known.head) - base.unsafelyUnwrapped)
      bytes -= known.bytes
      // A repeated entry keeps its position. One that was void and executed again is the newest: it must not be
      // forgotten for its first attempt's age.
      if known.basis == basis && known.size == size {
        known.write(head, key, result)
        bytes += known.bytes
        return number
      }
      numbers.remove(hash, number)
      known.head.pointee.end = 0
    }
    return append(hash, size: size, now: now) { $0.write(head, key, result) }
  }

  /// The same for a success that consists of a status and a revision.
  @inline(always)
  mutating func insert(
    _ key: UnsafeRawBufferPointer, _ hash: UInt64, _ fingerprint: Fingerprint, stored status: Status,
    _ basis: Revision, end time: UInt64, now: UInt64
  ) -> Int {
    guard find(key, hash) == nil else {
      return insert(key, hash, fingerprint, OperationResult(stored: status, basis), basis: basis, end: time, now: now)
    }
    return append(hash, size: Entry.size(.plain, key: key.count, value: 0), now: now) {
      $0.write(Head(.plain, status, key, hash, fingerprint, basis, end: time), key)
    }
  }

  @inline(always)
  private mutating func append(_ hash: UInt64, size: Int, now: UInt64, write: (Entry) -> Void) -> Int {
    if end &+ size > capacity { grow(size) }
    let (entry, number): (Entry, Int) = (entry(at: end), number(at: end))
    write(entry)
    bytes &+= entry.bytes
    numbers.insert(hash, number)
    end &+= size
    if self.entry(at: start).end <= now { forgetExpired(now: now) }
    return number
  }

  /// Void results count as expired.
  @inline(never)
  private mutating func forgetExpired(now: UInt64) {
    for _ in 0..<Self.forgottenPerInsert {
      guard let first, first.end <= now else { break }
      forgetNext()
    }
  }

  /// Forgets all results, unless clearing the table would cost more than removing them one by one.
  mutating func forgetAllIfCheaper() -> Bool {
    guard numbers.footprint <= 256 * min(count, Self.forgottenPerInsert) else { return false }
    numbers.removeAll()
    (gone, start, end, bytes) = (gone &+ end, 0, 0, 0)
    return true
  }

  /// Forgets the oldest result; there is one.
  mutating func forgetNext() {
    let old = entry(at: start)
    if !old.isVoid {
      numbers.remove(UInt64(old.head.pointee.hash), number(at: start))
      bytes &-= old.bytes
    }
    start &+= old.size
    if start == end { (gone, start, end) = (gone &+ end, 0, 0) }
  }

  /// Voids the result with this number, if it is still stored.
  mutating func remove(_ number: Int) {
    guard let old: Entry = self[number] else { return }
    numbers.remove(UInt64(old.head.pointee.hash), number)
    bytes -= old.bytes
    old.head.pointee.end = 0
  }

  /// Gives memory back after many were forgotten.
  mutating func shrink() {
    if (end - start) * 2 < capacity && capacity > Self.smallest { grow(0) }
  }

  /// Moves the results to the start of the buffer; of another one if less than a quarter would be free then, since the
  /// next move would be too soon, or if most of it would be.
  @inline(never)
  private mutating func grow(_ size: Int) {
    let used = end - start
    let wanted = used + size
    if wanted * 4 <= capacity * 3 && (wanted * 2 >= capacity || capacity == Self.smallest) {
      let base = base.unsafelyUnwrapped
      base.copyMemory(from: base + start, byteCount: used)
    } else {
      capacity = max(Self.smallest, (wanted + wanted / 2) & ~7)
      let new = UnsafeMutableRawPointer.allocate(byteCount: capacity, alignment: 16)
      if let base {
        new.copyMemory(from: base + start, byteCount: used)
        base.deallocate()
      }
      base = new
      numbers.shrink()
    }
    gone += start
    (start, end) = (0, used)
  }

  /// What is wrong; nil if nothing is.
  func checkInvariants() -> String? {
    var (number, found, bytes, isKnown) = (0, 0, 0, true)
    while let entry = next(&number, now: 0) {
      found += 1
      bytes += entry.bytes
      if find(entry.key, UInt64(entry.head.pointee.hash))?.head != entry.head { isKnown = false }
    }
    guard isKnown, found == count else { return "results: \(found) in the buffer, \(count) in the table" }
    return bytes == self.bytes ? nil : "results: \(bytes) bytes, counted as \(self.bytes)"
  }
}

extension ResultWindow.Entry {
  private static var headCount: Int { MemoryLayout<ResultWindow.Head>.stride }
  private static var resultCount: Int { MemoryLayout<OperationResult>.stride }
  static var markerSize: Int { size(.plain, key: SessionKey.count, value: 0) }

  /// Writes a success that depends on no record into `markerSize` bytes of memory.
  init(marker key: UnsafeRawBufferPointer, _ partition: PartitionID, end: UInt64, in memory: UnsafeMutableRawPointer) {
    self.init(head: memory.assumingMemoryBound(to: ResultWindow.Head.self))
    write(ResultWindow.Head(.plain, .ok, key, 0, Fingerprint(), Revision(before: partition), end: end), key)
  }

  /// Bytes in the buffer.
  @inline(__always)
  fileprivate static func size(_ layout: ResultWindow.Layout, key: Int, value: Int) -> Int {
    let rest =
      switch layout {
      case .plain: 0
      case .short: 2 &+ value
      case .whole: resultCount &+ value
      }
    return headCount &+ FrameLayout.padded(key) &+ FrameLayout.padded(rest)
  }

  @inline(__always)
  fileprivate var size: Int { Self.size(head.pointee.layout, key: Int(head.pointee.keyCount), value: valueCount) }

  @inline(__always)
  private var valueCount: Int {
    switch head.pointee.layout {
    case .plain: 0
    case .short: Int(shortRest[0])
    case .whole: rest.pointee.value.count
    }
  }

  private var shortRest: UnsafeMutablePointer<UInt8> {
    UnsafeMutableRawPointer(rest).assumingMemoryBound(to: UInt8.self)
  }

  /// What follows the key, if it is there. The address of its value is of no use.
  private var rest: UnsafeMutablePointer<OperationResult> {
    (UnsafeMutableRawPointer(head + 1) + FrameLayout.padded(Int(head.pointee.keyCount)))
      .assumingMemoryBound(to: OperationResult.self)
  }

  /// When it is forgotten, milliseconds since 1970.
  var end: UInt64 { head.pointee.end }
  fileprivate var isVoid: Bool { head.pointee.end == 0 }
  var fingerprint: Fingerprint { head.pointee.fingerprint }
  /// The record that it is the result of, or the last there was when the write was refused: without it the result is
  /// void.
  var basis: Revision { head.pointee.basis }
  var key: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: head + 1, count: Int(head.pointee.keyCount)) }

  /// What the write answered.
  var result: OperationResult {
    guard head.pointee.layout == .whole else {
      var result = OperationResult(stored: head.pointee.status, basis)
      if head.pointee.layout == .short {
        result.contentType = RecordContentType(code: shortRest[1])
        result.value = UnsafeRawBufferPointer(start: shortRest + 2, count: valueCount)
      }
      return result
    }
    var result = rest.pointee
    result.value = UnsafeRawBufferPointer(start: rest + 1, count: result.value.count)
    return result
  }

  /// The parts of `result` that a follower is sent.
  @inline(always) var summary: (status: Status, formFlags: UInt8, value: UnsafeRawBufferPointer) {
    if head.pointee.layout == .plain { return (head.pointee.status, 0, UnsafeRawBufferPointer(start: nil, count: 0)) }
    let whole: OperationResult = result
    return (whole.status, whole.form.flags, whole.value)
  }

  /// What it counts for in `Dedup.windowBytes`: about what a follower is sent.
  @inline(always) fileprivate var bytes: Int {
    128 &+ Int(head.pointee.keyCount) &+ valueCount
  }

  @inline(always)
  fileprivate func write(_ new: ResultWindow.Head, _ key: UnsafeRawBufferPointer) {
    copyValue(UnsafeMutableRawPointer(head + 1), key.baseAddress.unsafelyUnwrapped, key.count)
    head.initialize(to: new)
  }

  fileprivate func write(_ new: ResultWindow.Head, _ key: UnsafeRawBufferPointer, _ result: OperationResult) {
    write(new, key)
    guard new.layout != .plain else { return }
    let value = result.essence
    if new.layout == .short {
      (shortRest[0], shortRest[1]) = (UInt8(value.count), result.contentType.code)
      return UnsafeMutableRawBufferPointer(start: shortRest + 2, count: value.count).copyMemory(from: value)
    }
    var kept = result
    kept.value = value
    kept.isInLog = false
    if kept.contentType.literalCount > 0 { kept.contentType = RecordContentType() }
    rest.initialize(to: kept)
    if let bytes = value.baseAddress {
      UnsafeMutableRawPointer(rest + 1).copyMemory(from: bytes, byteCount: value.count)
    }
  }
}

extension OperationResult {
  /// The most compact layout that loses nothing.
  fileprivate func layout(basis: Revision) -> ResultWindow.Layout {
    guard status.isSuccess, hasRevision, revision == basis, form == .value, timeToLive == 0, !showsValue,
      locationCount == 0, allow == nil
    else { return .whole }
    if value.isEmpty && contentType.code == 0 { return .plain }
    return value.count <= UInt8.max && contentType.code != RecordLayout.literalContentType ? .short : .whole
  }
}

extension Revision {
  /// The start of a partition's log, as the basis of a result that depends on no record.
  init(before partition: PartitionID) { self.init(partition: partition, epoch: Epoch(0), offset: .none) }
}
