import Wire

/// What the query of a listing says beside prefix and limit.
struct ListWords {
  var order: ListingTerms.Order?
  var isDescending = false
  var showsValues: Bool?
  var after: [UInt8] = []

  mutating func read(order value: UnsafeRawBufferPointer) throws(Problem) {
    isDescending = value.first == UInt8(ascii: "-")
    let name = UnsafeRawBufferPointer(rebasing: value.dropFirst(isDescending ? 1 : 0))
    if name.equals("key") {
      order = .key
    } else if name.equals("value") {
      order = .number
    } else if value.equals("hash") {
      order = .place
    } else {
      throw Problem(.invalid, "order is key, -key, value, -value or hash.")
    }
  }
}

// Listings with values, and those in the order of keys or numbers. An order needs the whole map: each slice answers
// with the first records of its part, and the core that was asked keeps the first ones of all. From then on, slices
// leave out what would come behind those. Where the answers have no room for as many keys as are wanted, the next ones
// are looked for in another round.
extension Core {
  static var valuesBytes: Int { 1 << 20 }
  /// An ordered listing is answered at once or not at all, so it may visit more records than a page of another one.
  private var mostSorted: Int { 16 * limits.listingSlots }

  /// Begins as the query says.
  mutating func settle(_ words: ListWords, _ gather: Gather) throws(Problem) {
    var listing = SortedListing()
    listing.terms.order = words.order ?? .place
    listing.terms.isDescending = words.isDescending
    listing.terms.showsValues = words.showsValues ?? (words.order == .number)
    listing.limit = Int(gather.listing.keys)
    switch listing.terms.order {
    case .place:
      try begin(gather, behind: words.after)
      guard listing.terms.showsValues else { return }
    case .key:
      guard words.after.count <= limits.key else { throw .keyTooLong }
      if !words.after.isEmpty { listing.terms.behind = ListingTerms.Bound(key: words.after) }
    case .number:
      if !words.after.isEmpty { listing.terms.behind = try bound(words.after) }
    }
    guard shard.cluster.permits(.listings) else { throw .needs(.listings) }
    if listing.hasOrder { gather.slotsLeft = mostSorted }
    gather.sorted = listing
  }

  /// A number, a slash and a key.
  private func bound(_ text: [UInt8]) throws(Problem) -> ListingTerms.Bound {
    guard let slash = text.firstIndex(of: UInt8(ascii: "/")), text.count - slash - 1 <= limits.key,
      let number = text[..<slash].withUnsafeBytes({ ListingNumber($0) })
    else { throw Problem(.invalid, "after is the next of the page before, a number and a key: 42/name.") }
    return ListingTerms.Bound(number: number, key: [UInt8](text[(slash + 1)...]))
  }

  // MARK: Putting parts together

  /// Takes the records of a part. False if the listing is over, since it can't be answered.
  mutating func addRecords(_ bytes: UnsafeRawBufferPointer, _ page: ListingPage, to gather: Gather) -> Bool {
    var items: [SortedListing.Item] = []
    var rest = bytes
    for _ in 0..<page.keys {
      guard let record = try? RecordView(checkingLayout: rest), record.room <= rest.count else {
        gather.failure = (.unavailable, [], .ownerUnreachableRead)
        gather.expected = 0
        return false
      }
      rest = UnsafeRawBufferPointer(rebasing: rest[record.room...])
      items.append(item(record, gather.sorted!.terms))
    }
    guard gather.sorted!.hasOrder else {
      for item in items {
        if gather.text.last != UInt8(ascii: "[") { gather.text.append(UInt8(ascii: ",")) }
        gather.text.append(contentsOf: item.text)
      }
      return true
    }
    gather.sorted!.add(items, isCut: page.isCut, maximumBytes: Core.valuesBytes)
    // Its keys are spread evenly, so the first partitions tell how large a map is.
    let (visited, done) = (mostSorted - gather.slotsLeft, Int(page.partition))
    let isSpread = gather.scope.count == partitionCount
    let isTooLarge =
      isSpread && gather.sorted!.known == 0 && done >= 16 && visited / done * partitionCount > 2 * mostSorted
    guard isTooLarge || (gather.slotsLeft == 0 && done < gather.scope.upperBound) else { return true }
    gather.failure = (.tooLarge, [], .tooLargeToSort)
    gather.expected = 0
    return false
  }

  /// Whether an ordered listing that has been through the whole map begins anew, for keys that found no room yet.
  func startsAgain(_ gather: Gather) -> Bool {
    let visited = mostSorted - gather.slotsLeft
    return gather.slotsLeft >= visited && gather.sorted!.goOn(maximumBytes: Core.valuesBytes)
  }

  private func item(_ record: RecordView, _ terms: ListingTerms) -> SortedListing.Item {
    var text: [UInt8] = []
    if terms.showsValues {
      var json = JSONWriter()
      let (key, value) = (record.key, record.value)
      json.object {
        $0.add("key", utf8: key.bytes)
        if record.isPut { $0.add(storedValue: value.bytes) } else { $0.add("value", nil) }
        $0.add("etag", record.revision(in: PartitionID(hash: record.hash)))
      }
      text = json.bytes
    } else {
      Wire.appendJSONString(record.key, to: &text)
    }
    guard terms.order != .place else { return SortedListing.Item(number: ListingNumber(0), key: [], text: text) }
    let number = terms.order == .number ? ListingNumber(record.value) : nil
    return SortedListing.Item(number: number ?? ListingNumber(0), key: [UInt8](record.key), text: text)
  }

  /// Writes the keys of an ordered listing, which is through.
  func appendItems(_ gather: Gather) {
    for (index, item) in gather.sorted!.items.enumerated() {
      if index > 0 { gather.text.append(UInt8(ascii: ",")) }
      gather.text.append(contentsOf: item.text)
    }
  }
}

extension Problem {
  static var badListing: Problem { Problem(.invalid, "This isn't how values, or keys in order, are listed.") }
  static var tooLargeToSort: Problem {
    Problem(.tooLarge, "The map has too many keys to be sorted for one answer. List it with order=hash, page by page.")
  }
}
