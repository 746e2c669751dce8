import KVClientCore
import Wire

/// The order of a listing.
public enum KVOrder: Hashable, Sendable {
  /// Whatever is quickest. It finds each key that is there all the time, once.
  case any
  /// That of the keys' bytes.
  case key
  /// That of the numbers that are the values. Other values are left out.
  case number
}

/// A key with its value, as a listing has it.
public struct KVItem<Value: Sendable>: Sendable {
  /// The key.
  public let key: String
  /// Its value.
  public let value: Value
  /// The value's revision.
  public let revision: KVRevision
}

extension KVItem: Equatable where Value: Equatable {}

extension KVMap {
  /// The keys of the map: `for try await key in users.keys(prefix: "a") { … }`. They come in pages, and only as you ask
  /// for them; changes meanwhile may be in it or not.
  ///
  /// - Parameters:
  ///   - prefix: what they begin with.
  ///   - order: the first listing with a prefix or an order makes the nodes build an index.
  ///   - isReversed: the last ones first; not of the order `any`.
  public func keys(prefix: String = "", order: KVOrder = .any, isReversed: Bool = false) -> KVKeys {
    KVKeys(reader: ListingReader(client, map, prefix, order, isReversed: isReversed, showsValues: false))
  }

  /// The keys of the map with their values: as ``keys(prefix:order:isReversed:)``.
  public func items(prefix: String = "", order: KVOrder = .any, isReversed: Bool = false) -> KVItems<Value> {
    KVItems(map: self, reader: ListingReader(client, map, prefix, order, isReversed: isReversed, showsValues: true))
  }
}

/// Keys of a map as a sequence: see ``KVMap/keys(prefix:order:isReversed:)``. Each loop over it begins anew.
public struct KVKeys: AsyncSequence, Sendable {
  /// A key.
  public typealias Element = String
  let reader: ListingReader

  /// Begins to read.
  public func makeAsyncIterator() -> Iterator { Iterator(reader: reader) }

  /// Reads one page after the other.
  public struct Iterator: AsyncIteratorProtocol {
    var reader: ListingReader

    /// The next key; nil after the last one.
    public mutating func next() async throws -> String? {
      try await reader.next().map { String(decoding: $0.key, as: UTF8.self) }
    }
  }
}

/// Keys and values of a map as a sequence: see ``KVMap/items(prefix:order:isReversed:)``. Each loop begins anew.
public struct KVItems<Value: Codable & Sendable>: AsyncSequence, Sendable {
  /// A key with its value.
  public typealias Element = KVItem<Value>
  let map: KVMap<Value>
  let reader: ListingReader

  /// Begins to read.
  public func makeAsyncIterator() -> Iterator { Iterator(map: map, reader: reader) }

  /// Reads one page after the other.
  public struct Iterator: AsyncIteratorProtocol {
    let map: KVMap<Value>
    var reader: ListingReader

    /// The next item; nil after the last one.
    public mutating func next() async throws -> KVItem<Value>? {
      while let found = try await reader.next() {
        let key = String(decoding: found.key, as: UTF8.self)
        var (bytes, revision) = (found.value, found.revision)
        if bytes == nil {
          // Listings omit large values. The key may be gone by now.
          var terms: ClientTerms = ClientTerms()
          if reader.readLevel != .local { terms.concern = FrameConcern(read: reader.readLevel) }
          let answer = try await map.client.call(.get, map: map.map, key: key, terms: terms)
          if answer.status != 404, let current = answer.revision { (bytes, revision) = (answer.bytes, current) }
        }
        guard let bytes, let value: Value = try map.decoder.decodeOrSkip(bytes, key: key) else { continue }
        return KVItem(key: key, value: value, revision: KVRevision(revision))
      }
      return nil
    }
  }
}

/// Reads a listing page by page.
struct ListingReader: Sendable {
  /// A key as a node tells it.
  struct Found: Sendable {
    let key: [UInt8]
    /// Nil if it didn't come.
    let value: [UInt8]?
    let revision: Revision
    var number = ListingNumber(0)
  }

  /// Keys of a page at most.
  private static var pageCount: UInt32 { 1000 }

  private let client: KVClient
  private let map: [UInt8]
  /// A byte without meaning, and what the keys begin with.
  private let key: String
  private var terms = ListingTerms()
  /// Where the next page begins; nil behind the end.
  private var place: FrameListing? = FrameListing(keys: ListingReader.pageCount, slots: .max)
  /// The page's keys, the next one at the end.
  private var page: [Found] = []
  private(set) var readLevel: ReadLevel = .local
  private var limit: Int = .max
  /// What to ask nodes before 0.5.0 for; nil if they cannot serve the listing.
  private var fallback: ListingTerms?

  init(
    _ client: KVClient, _ map: [UInt8], _ prefix: String, _ order: KVOrder, isReversed: Bool, showsValues: Bool
  ) {
    self.client = client
    self.map = map
    key = "/" + prefix
    terms.order = order == .key ? .key : order == .number ? .number : .place
    terms.isDescending = isReversed
    terms.showsValues = showsValues
    (fallback, terms.isWhole) = (terms, true)
    if order == .any, !prefix.isEmpty { (terms.order, terms.isDescending, terms.allowsHashOrder) = (.key, false, true) }
  }

  init(_ client: KVClient, _ map: [UInt8], _ range: KVRange, read level: KVReadLevel, showsValues: Bool) {
    let order: KVOrder = range.order == .any && range.after ?? range.before != nil ? .key : range.order
    self.init(client, map, range.prefix, order, isReversed: range.isReversed, showsValues: showsValues)
    (terms.behind, terms.before) = (range.after?.bound, range.before?.bound)
    (readLevel, limit, fallback) = (level.level, range.limit ?? .max, nil)
  }

  /// The number of keys.
  mutating func count() async throws -> Int {
    (terms.isCount, terms.order) = (true, terms.order == .place ? .key : terms.order)
    let bytes: ArraySlice<UInt8> = try await call(.listValues, FrameListing()).bytes.dropFirst(FrameListing.count)
    return bytes.reversed().reduce(0) { $0 << 8 | Int($1) }
  }

  /// The next key; nil after the last one.
  mutating func next() async throws -> Found? {
    guard limit > 0 else { return nil }
    while page.isEmpty {
      guard let place else { return nil }
      if terms.isWhole {
        try await readMerged(place)
      } else if terms.order == .place {
        let (found, next) = try await ask(place)
        page = found
        self.place = Int(next.partition) < partitionCount ? next : nil
      } else {
        try await readSorted()
      }
      page.reverse()
    }
    limit -= 1
    return page.removeLast()
  }

  /// Reads a page that the node has merged from all partitions.
  private mutating func readMerged(_ start: FrameListing) async throws {
    let next: FrameListing
    do { (page, next) = try await ask(start) } catch KVError.refused(let status, _)
      where fallback != nil && [400, 503].contains(status)
    {
      if terms.allowsHashOrder { terms = fallback! } else { terms.isWhole = false }
      return
    }
    terms.allowsHashOrder = false
    if Int(next.partition) < partitionCount {
      (terms.order, place) = (.place, next)
    } else if next.end != 0, let last: Found = page.last {
      terms.behind = ListingTerms.Bound(number: last.number, key: last.key)
    } else {
      place = nil
    }
  }

  /// Merges the next page from each run of partitions, for nodes before 0.5.0.
  private mutating func readSorted() async throws {
    var part: FrameListing? = place
    terms.before = nil
    while let question = part {
      let (found, next) = try await ask(question)
      page = merged(page, found)
      // Behind the last one of an answer that was cut, others may be missing; and the page needs no more than it has.
      if next.end != 0, let last = found.last { cut(behind: last) }
      if page.count > Int(Self.pageCount) { cut(behind: page[Int(Self.pageCount) - 1]) }
      part = Int(next.partition) < partitionCount ? next : nil
    }
    // What is behind the cut comes with the next page.
    place = terms.before == nil ? nil : place
    terms.behind = terms.before
  }

  /// Leaves out what comes behind a key, now and in the answers to come.
  private mutating func cut(behind last: Found) {
    page = page.filter { !isBefore(last, $0) }
    guard let kept = page.last else { return }
    terms.before = ListingTerms.Bound(number: kept.number, key: kept.key)
  }

  private func merged(_ one: [Found], _ other: [Found]) -> [Found] {
    var (left, right) = (one[...], other[...])
    var all: [Found] = []
    while let a = left.first, let b = right.first {
      all.append(isBefore(a, b) ? left.removeFirst() : right.removeFirst())
    }
    return all + left + right
  }

  private func isBefore(_ a: Found, _ b: Found) -> Bool {
    a.key.withUnsafeBytes { first in
      b.key.withUnsafeBytes { terms.isBefore(a.number, first, b.number, $0) }
    }
  }

  // MARK: - Questions

  /// Asks for some keys from a place on. Returns them, and where to go on.
  private func ask(_ place: FrameListing) async throws -> ([Found], FrameListing) {
    // Nodes of version 0.1.0 list keys alone.
    let isPlain = terms.order == .place && !terms.showsValues && !terms.isWhole
    let answer: ClientAnswer = try await call(isPlain ? .list : .listValues, place)
    let next = answer.bytes.withUnsafeBytes { FrameListing($0.baseAddress!) }
    return (isPlain ? try names(answer) : records(answer, Int(next.keys)), next)
  }

  private func call(_ operation: FrameOperation, _ place: FrameListing) async throws -> ClientAnswer {
    guard [terms.behind, terms.before].allSatisfy({ $0?.key.count ?? 0 <= UInt16.max }) else {
      throw KVError.refused(status: 414, reason: "A bound of the range is longer than any key.")
    }
    var listing = ClientTerms()
    listing.listing = FrameListing(
      partition: place.partition, tag: place.tag, keys: min(Self.pageCount, UInt32(clamping: max(1, limit))),
      slots: .max)
    listing.needsRanges = fallback == nil
    if readLevel != .local { listing.concern = FrameConcern(read: readLevel) }
    let answer = try await client.call(
      operation, map: map, key: key, value: operation == .list ? [] : terms.bytes, terms: listing)
    guard answer.bytes.count >= FrameListing.count else {
      throw KVError.refused(status: answer.status, reason: answer.sentence)
    }
    return answer
  }

  private func names(_ answer: ClientAnswer) throws -> [Found] {
    let text = [UInt8(ascii: "[")] + answer.bytes.dropFirst(FrameListing.count) + [UInt8(ascii: "]")]
    let none = Revision(partition: PartitionID(0), epoch: Epoch(0), offset: Offset(0))
    return try KVCoding.json(text, as: [String].self).map {
      Found(key: Array($0.utf8), value: nil, revision: none)
    }
  }

  private func records(_ answer: ClientAnswer, _ count: Int) -> [Found] {
    answer.bytes.withUnsafeBytes { bytes in
      var rest = bytes.dropFirst(FrameListing.count)
      var found: [Found] = []
      while found.count < count, let record = try? RecordView(checking: UnsafeRawBufferPointer(rebasing: rest)) {
        found.append(
          Found(
            key: [UInt8](record.key), value: record.isPut ? [UInt8](record.value) : nil,
            revision: record.revision(in: PartitionID(hash: record.hash)),
            number: terms.order == .number ? ListingNumber(record.value) ?? ListingNumber(0) : ListingNumber(0)))
        rest = rest.dropFirst(record.room)
      }
      return found
    }
  }
}
