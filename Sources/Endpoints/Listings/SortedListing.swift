import Basics
import Wire

/// What a listing that shows values or has an order of its own has come to, at the core that was asked.
struct SortedListing {
  /// A key as it appears in the response.
  struct Item {
    let number: ListingNumber
    let key: [UInt8]
    let text: [UInt8]
  }

  var options = ListingTerms()
  /// Whether it needs the whole map, rather than continuing from a cursor.
  var hasOrder: Bool { options.order != .place }
  /// How many keys are wanted.
  var limit = 0
  /// The first keys that the current round has found so far.
  private var candidates: MaxHeap<Item> = MaxHeap()
  /// The keys of all rounds that have ended, separated by commas. `emit` fills it from the back, down to `position`.
  private(set) var text: [UInt8] = []
  private var position: Int = 0
  /// Bytes of the texts of all keys, including the candidates.
  private var bytes: Int = 0
  /// How many keys those rounds have found, and the last of them.
  private(set) var known = 0
  private var last: Item?
  /// Their keys. One whose number has changed since is found again.
  private var knownKeys: Set<[UInt8]> = []
  /// Whether others follow behind the last one.
  private var isCut = false
  /// Whether a round follows the one that has ended, for keys that did not fit into its results.
  private(set) var hasNextRound: Bool = false
  /// Whether `emit` has work.
  private(set) var isEmitting: Bool = false

  /// Adds what a part of the map has, in the same order. `isCut`: that part has more, all behind these.
  mutating func add(_ part: [Item], isCut partIsCut: Bool, maximumBytes: Int) {
    let terms: ListingTerms = options
    for item in part where known == 0 || !knownKeys.contains(item.key) {
      candidates.insert(item, by: terms.isBefore)
      bytes += item.text.count
    }
    if partIsCut { isCut = true }
    // Behind the last one of a part that was cut, others may be missing.
    let end: Item? = partIsCut ? part.last : nil
    while let item: Item = candidates.max,
      known + candidates.count > limit || bytes - item.text.count >= maximumBytes
        || end.map({ terms.isBefore($0, item) }) == true
    {
      _ = candidates.popMax(by: terms.isBefore)
      bytes -= item.text.count
      isCut = true
    }
    if isCut, let item: Item = candidates.max ?? last {
      options.before = ListingTerms.Bound(number: item.number, key: item.key)
    }
  }

  /// Ends a pass over the map.
  mutating func endRound(mayContinue: Bool, maximumBytes: Int) {
    known += candidates.count
    last = candidates.max ?? last
    hasNextRound = mayContinue && isCut && candidates.count > 0 && known < limit && bytes < maximumBytes
    if hasNextRound { (isCut, options.behind, options.before) = (false, options.before, nil) }
    position = bytes + max(0, known - 1)
    text += repeatElement(UInt8(ascii: ","), count: position - text.count)
    isEmitting = true
  }

  /// Moves up to `count` keys of that pass into `text`.
  mutating func emit(count: Int) {
    let terms: ListingTerms = options
    for _ in 0..<count {
      guard let item: Item = candidates.popMax(by: terms.isBefore) else { break }
      text.replaceSubrange(position - item.text.count..<position, with: item.text)
      position -= item.text.count + 1
      if hasNextRound { knownKeys.insert(item.key) }
    }
    isEmitting = candidates.count > 0
  }

  /// Where the next page begins, as `after` takes it; nil when this one is the last.
  var next: [UInt8]? {
    guard isCut, let last else { return nil }
    return options.order == .number ? Array(last.number.text.utf8) + [UInt8(ascii: "/")] + last.key : last.key
  }
}

extension ListingTerms {
  fileprivate func isBefore(_ a: SortedListing.Item, _ b: SortedListing.Item) -> Bool {
    a.key.withUnsafeBytes { key in b.key.withUnsafeBytes { isBefore(a.number, key, b.number, $0) } }
  }
}
