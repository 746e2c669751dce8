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
  /// The first ones so far, in their order.
  private(set) var items: [Item] = []
  /// Of these, how many are sure to be: they were found in earlier rounds.
  private(set) var known = 0
  /// Their keys. One whose number has changed since is found again.
  private var knownKeys: Set<[UInt8]> = []
  /// Whether others follow behind the last one.
  private(set) var isCut = false

  /// Adds what a part of the map has, in the same order. `isCut`: that part has more, all behind these.
  mutating func add(_ part: [Item], isCut partIsCut: Bool, maximumBytes: Int) {
    // Most slices of a large map have nothing that comes before the keys found so far.
    guard !part.isEmpty || partIsCut else { return }
    let last = part.last
    var merged = [Item](items[..<known])
    var bytes = merged.reduce(0) { $0 + $1.text.count }
    let part = known == 0 ? part : part.filter { !knownKeys.contains($0.key) }
    var (left, right) = (items[known...], part[...])
    // Behind the last one of a part that was cut, others may be missing.
    let end = partIsCut ? last : nil
    while merged.count < limit, bytes < maximumBytes {
      let takesLeft: Bool
      if let a = left.first, let b = right.first { takesLeft = isBefore(a, b) } else { takesLeft = right.isEmpty }
      guard let next = takesLeft ? left.popFirst() : right.popFirst() else { break }
      if let end, isBefore(end, next) {
        isCut = true
        break
      }
      merged.append(next)
      bytes += next.text.count
    }
    if partIsCut || !left.isEmpty || !right.isEmpty { isCut = true }
    items = merged
    if isCut, let last = merged.last { options.before = ListingTerms.Bound(number: last.number, key: last.key) }
  }

  /// Prepares another round, for keys that didn't fit in this one's results. False if that isn't why there are fewer
  /// than were wanted.
  mutating func goOn(maximumBytes: Int) -> Bool {
    guard isCut, items.count > known, items.count < limit else { return false }
    guard items.reduce(0, { $0 + $1.text.count }) < maximumBytes else { return false }
    for item in items[known...] { knownKeys.insert(item.key) }
    known = items.count
    isCut = false
    options.behind = options.before
    options.before = nil
    return true
  }

  private func isBefore(_ a: Item, _ b: Item) -> Bool {
    a.key.withUnsafeBytes { key in b.key.withUnsafeBytes { options.isBefore(a.number, key, b.number, $0) } }
  }

  /// Where the next page begins, as `after` takes it; nil when this one is the last.
  var next: [UInt8]? {
    guard isCut, let last = items.last else { return nil }
    return options.order == .number ? Array(last.number.text.utf8) + [UInt8(ascii: "/")] + last.key : last.key
  }
}
