import Wire

/// A message that a group has taken and not finished.
struct Delivery: BitwiseCopyable {
  /// The message's position, or `letterBit` and the number of a requeued dead letter.
  let id: UInt64
  /// From when it can be taken again, by the cluster's time.
  var deadline: UInt64 = 0
  /// Identifies the request that took it last.
  var token: UInt64 = 0
  var attempts: UInt32 = 0
  /// 1 until its worker gives it back.
  private var held: UInt16 = 0
  /// 1 if it had used up its attempts before the group got more.
  private var dead: UInt16 = 0

  static var letterBit: UInt64 { 1 << 62 }

  init(id: UInt64) { self.id = id }

  var letter: UInt64? { id >= Self.letterBit ? id - Self.letterBit : nil }
  /// Differs between attempts, even if a repeated request has taken both.
  var ticketToken: UInt64 { token ^ UInt64(attempts) }
  func isExhausted(after limit: UInt64) -> Bool { attempts >= limit || dead != 0 }
  /// Whether its last attempt is over.
  func isDead(after limit: UInt64, at now: UInt64) -> Bool { isExhausted(after: limit) && (deadline <= now || !isHeld) }
  mutating func markDead() { dead = 1 }
  var isHeld: Bool {
    get { held != 0 }
    set { held = newValue ? 1 : 0 }
  }
}

/// A group's deliveries by id, as a tree of two levels. The group's state record has a summary of each page, and the
/// last page itself. So a request reads and writes only the pages that it concerns, and a new owner rebuilds nothing.
struct DeliveryTable {
  private struct Summary: BitwiseCopyable {
    /// That of its record; 0 if it has none.
    var number: UInt64 = 0
    var firstID: UInt64 = 0
    var earliest: UInt64 = .max
    /// A Bloom filter of the tokens that hold its deliveries.
    var tokens: UInt64 = 0
    var count: Int = 0
  }

  private struct Page {
    var summary: Summary = Summary()
    /// Nil until it is read.
    var deliveries: [Delivery]?
    var isChanged: Bool = false
  }

  private let keys: GroupKeys
  private var pages: [Page] = [Page(deliveries: [])]
  private(set) var count: Int = 0

  private static var pageCapacity: Int { 64 }

  init(_ keys: GroupKeys) { self.keys = keys }

  /// Reads what `save` has appended.
  init(_ keys: GroupKeys, _ bytes: UnsafeRawBufferPointer) {
    self.keys = keys
    let end: Int = 8 + bytes.loadUnaligned(as: Int.self) * MemoryLayout<Summary>.stride
    pages = [Summary](raw: bytes[8..<end]).map { Page(summary: $0) }
    pages[pages.count - 1].deliveries = [Delivery](raw: bytes[end...])
    count = pages.reduce(0) { $0 + $1.summary.count }
  }

  /// Reads only `firstID` from what `save` has appended. Only an empty table has an empty page.
  static func firstID(in bytes: UnsafeRawBufferPointer) -> UInt64 {
    let first: Summary = bytes.loadUnaligned(fromByteOffset: 8, as: Summary.self)
    return first.count == 0 && bytes.loadUnaligned(as: Int.self) == 1 ? .max : first.firstID
  }

  /// The lowest id and the earliest deadline, as of the last save; `.max` if it is empty.
  var firstID: UInt64 { count == 0 ? .max : pages[0].summary.firstID }
  var earliestDeadline: UInt64 { pages.reduce(.max) { min($0, $1.summary.earliest) } }

  // MARK: Reading

  /// The first deliveries whose deadline is not after `time`.
  mutating func due(
    at time: UInt64, limit: Int = .max, _ store: borrowing Store, where isWanted: (Delivery) -> Bool = { _ in true }
  ) -> [Delivery] {
    var found: [Delivery] = []
    for index in pages.indices where pages[index].summary.earliest <= time && found.count < limit {
      found += read(index, store).filter { $0.deadline <= time && isWanted($0) }.prefix(limit - found.count)
    }
    return found
  }

  /// Counts what `due` would return, reading the pages in place. Also returns the bytes that it has read.
  func countDue(at time: UInt64, _ store: borrowing Store, where isWanted: (Delivery) -> Bool) -> (Int, bytes: Int) {
    var (count, bytes): (Int, Int) = (0, pages.count * MemoryLayout<Summary>.stride)
    func visit(_ page: UnsafeRawBufferPointer) {
      for offset in stride(from: 0, to: page.count, by: MemoryLayout<Delivery>.stride) {
        let delivery: Delivery = page.loadUnaligned(fromByteOffset: offset, as: Delivery.self)
        if delivery.deadline <= time, isWanted(delivery) { count += 1 }
      }
      bytes += page.count
    }
    for page in pages where page.summary.earliest <= time {
      if let known: [Delivery] = page.deliveries {
        known.withUnsafeBytes(visit)
      } else if let record: RecordView = keys.record(.page(page.summary.number), store) {
        visit(record.value)
      }
    }
    return (count, bytes)
  }

  /// Those that a request still holds.
  mutating func held(by token: UInt64, at time: UInt64, _ store: borrowing Store) -> [Delivery] {
    var found: [Delivery] = []
    for index in pages.indices where pages[index].summary.tokens &>> token & 1 == 1 {
      found += read(index, store).lazy.filter { $0.token == token && $0.isHeld && $0.deadline > time }
    }
    return found
  }

  mutating func find(_ id: UInt64, _ store: borrowing Store) -> Delivery? {
    read(page(of: id), store).first { $0.id == id }
  }

  private func page(of id: UInt64) -> Int { pages.lastIndex { $0.summary.firstID <= id } ?? 0 }

  private mutating func read(_ index: Int, _ store: borrowing Store) -> [Delivery] {
    if let known: [Delivery] = pages[index].deliveries { return known }
    // Only an operator's recovery from a damaged journal can leave a page missing.
    pages[index].deliveries =
      keys.record(.page(pages[index].summary.number), store).map { [Delivery](raw: $0.value[...]) } ?? []
    return pages[index].deliveries!
  }

  // MARK: Writing

  /// Adds, replaces or removes a delivery.
  mutating func set(_ id: UInt64, to delivery: Delivery?, _ store: borrowing Store) {
    let index: Int = page(of: id)
    let end: Int = read(index, store).lastIndex { $0.id <= id }.map { $0 + 1 } ?? 0
    let start: Int = end > 0 && pages[index].deliveries![end - 1].id == id ? end - 1 : end
    pages[index].deliveries!.removeSubrange(start..<end)
    if let delivery { pages[index].deliveries!.insert(delivery, at: start) }
    count += (delivery == nil ? 0 : 1) - (end - start)
    pages[index].isChanged = true
  }

  /// Adds the changed pages to `changes`, and appends the summaries and the last page to the state record.
  mutating func save(to state: inout [UInt8], _ changes: inout GroupChanges, _ store: borrowing Store) {
    var highest: UInt64 = pages.reduce(0) { max($0, $1.summary.number) }
    rebalance(&changes, store)
    state.append(raw: pages.count)
    for index in pages.indices {
      if exchange(&pages[index].isChanged, with: false) {
        let deliveries: [Delivery] = pages[index].deliveries!
        var summary: Summary = Summary(
          number: pages[index].summary.number, firstID: deliveries.first?.id ?? 0, count: deliveries.count)
        for delivery in deliveries {
          summary.earliest = min(summary.earliest, delivery.deadline)
          if delivery.isHeld { summary.tokens |= 1 &<< delivery.token }
        }
        if index < pages.count - 1 {
          // The old record stays valid until the state is written.
          if summary.number != 0 { changes.remove(.page(summary.number)) }
          highest += 1
          summary.number = highest
          changes.put(.page(summary.number), deliveries.withUnsafeBytes { Array($0) })
        }
        pages[index].summary = summary
      }
      state.append(raw: pages[index].summary)
    }
    pages.last!.deliveries!.withUnsafeBytes { state += $0 }
  }

  /// Merges a page into its successor if one is empty or both fit into one, and splits those that are too long.
  private mutating func rebalance(_ changes: inout GroupChanges, _ store: borrowing Store) {
    for index in pages.indices.dropLast().reversed() where pages[index].isChanged || pages[index + 1].isChanged {
      let own: Int = pages[index].deliveries?.count ?? pages[index].summary.count
      let next: Int = pages[index + 1].deliveries?.count ?? pages[index + 1].summary.count
      guard own == 0 || next == 0 || own + next <= Self.pageCapacity else { continue }
      if own > 0 {
        pages[index + 1].deliveries = read(index, store) + read(index + 1, store)
        pages[index + 1].isChanged = true
      }
      changes.remove(.page(pages.remove(at: index).summary.number))
    }
    for index in pages.indices.reversed() where pages[index].deliveries?.count ?? 0 > Self.pageCapacity {
      let all: [Delivery] = pages[index].deliveries!
      let end: Int = (all.count - 1) / Self.pageCapacity * Self.pageCapacity
      pages[index].deliveries = Array(all[end...])
      pages.insert(
        contentsOf: stride(from: 0, to: end, by: Self.pageCapacity).map {
          Page(deliveries: Array(all[$0...].prefix(Self.pageCapacity)), isChanged: true)
        }, at: index)
    }
  }

  /// Adds the removal of all pages.
  func removeAll(_ changes: inout GroupChanges) {
    for page in pages.dropLast() { changes.remove(.page(page.summary.number)) }
  }
}
