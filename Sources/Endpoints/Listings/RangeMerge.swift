import Basics
import Engine
import Topology
import Wire

/// Merges sources into one page, and decides which of them to ask for how much.
struct RangeMerge {
  let query: RangeQuery
  var sources: [RangeSource] = []
  var page: RangePage = RangePage()
  /// The position of the page's last record.
  private var last: [UInt8]?
  /// In numeric order, the keys of the page. One whose value changes between two slices may come twice.
  private var keys: Set<ArraySlice<UInt8>> = []
  /// How often other nodes may still be asked for more. A page takes three round trips at most, including
  /// confirmations.
  private var refills: Int

  /// What merging a record costs in a `TurnBudget`, and how many records are merged even if that is spent.
  private static var recordCost: Int { 384 }
  private static var minimumSlice: Int { 32 }

  init(_ query: RangeQuery) { (self.query, refills) = (query, query.readLevel == .local ? 2 : 1) }

  private var isFull: Bool { page.count >= query.limit || page.records.count >= query.bytes }

  /// The source of the first buffered record.
  private var leader: RangeSource? {
    sources.lazy.filter { $0.head != nil }.min { query.isBefore($0.head!, $1.head!) }
  }

  /// Moves records to the page. Returns false if there is more to move in a later turn.
  mutating func advance(_ budget: inout TurnBudget) -> Bool {
    for _ in 0..<max(Self.minimumSlice, budget.remaining / Self.recordCost) {
      guard let source: RangeSource = leader, let position: [UInt8] = source.head else { return true }
      // A cursor cannot divide the keys of a tag.
      let isTied: Bool = query.order == .hash && last?.starts(with: position[..<query.order.prefixCount]) == true
      guard isTied || !isFull && !sources.contains(where: { $0.blocks(position) }) else { return true }
      let record: ArraySlice<UInt8> = source.removeHead()
      budget.charge(Self.recordCost)
      guard !query.order.isNumeric || keys.insert(position[query.order.prefixCount...]).inserted else { continue }
      page.records += record
      (page.count, last) = (page.count + 1, position)
    }
    return false
  }

  /// Whether the page ends here. Valid after `advance` has returned true.
  var isComplete: Bool {
    if isFull || sources.allSatisfy(\.isExhausted) { return true }
    let first: [UInt8]? = leader?.head
    let blocking: [RangeSource] = sources.filter { $0.blocks(first) }
    if query.order == .hash, page.slots >= query.slots, query.isBefore(query.after ?? [], hashCursor!) { return true }
    return refills <= 0 && page.count > 0 && blocking.contains { $0.isRemote && $0.hasAnswered && !$0.isAsked }
  }

  /// The page, once it is complete.
  var result: RangePage {
    var result: RangePage = page
    result.count = sources.reduce(page.count) { $0 + $1.count }
    if sources.contains(where: { $0.head != nil || !$0.isExhausted }) {
      result.next = query.order == .hash ? hashCursor : last
    }
    return result
  }

  /// In hash order, the first tag that is not in the page.
  private var hashCursor: [UInt8]? {
    sources.compactMap { $0.head ?? ($0.isExhausted ? nil : $0.query.after) }.min(by: query.isBefore)
      .map { Array($0.prefix(query.order.prefixCount)) }
  }

  /// The requests to send now, by the index of their source.
  mutating func takeRequests() -> [(index: Int, query: RangeQuery)] {
    let (first, cursor): ([UInt8]?, [UInt8]?) = (leader?.head, query.order == .hash ? hashCursor : nil)
    let isRefill: Bool =
      !sources.contains { $0.isRemote && $0.isAsked }
      && sources.contains { $0.isRemote && $0.hasAnswered && $0.blocks(first) }
    if isRefill { refills -= 1 }
    let (count, bytes): (Int, Int) = (query.limit - page.count, query.bytes - page.records.count)
    var requests: [(index: Int, query: RangeQuery)] = []
    for (index, source) in sources.enumerated()
    where source.place != nil && !source.isAsked && !source.isExhausted && !source.isSorting {
      // In hash order, the shards of this node follow each other.
      let isNext: Bool = cursor != nil && source.query.after == cursor
      let isDue: Bool =
        source.isRemote
        ? !source.hasAnswered || isRefill && source.bufferedCount < (refills <= 0 && cursor == nil ? count : 1)
        : source.head == nil && (cursor == nil || isNext)
      guard isDue else { continue }
      // Keys are spread evenly, so a source first gets little more than its share.
      let (own, all): (Int, Int) = isNext ? (1, 1) : (3 * source.query.partitions.count, 2 * query.partitions.count)
      let limit: Int = source.hasAnswered ? count - source.bufferedCount : min(count, count * own / all + 16)
      let slots: Int = cursor == nil ? query.slots : query.slots - page.slots
      requests.append(
        (index, source.request(limit: limit, bytes: min(bytes, bytes * own / all + 32 << 10), slots: slots)))
    }
    return requests
  }
}
