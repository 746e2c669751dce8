import Basics
import Engine
import ServerWire
import Wire

/// The query of `GET /v1/maps/{map}`.
struct ListingQuery {
  var prefix: [UInt8] = []
  var limit: Int
  var order: ListingTerms.Order?
  var isDescending = false
  var showsValues: Bool?
  var after: [UInt8] = []
  var before: [UInt8] = []
  var isCount: Bool = false
  var readLevel: ReadLevel = .local

  /// Starts a cursor that has a key in Base64. Those in hash order are hexadecimal.
  private static var keyCursorMark: UInt8 { UInt8(ascii: "_") }

  init(limit: Int) { self.limit = limit }

  init(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ context: inout some TaskHost)
    throws(Problem)
  {
    limit = min(1000, context.limits.listingKeys)
    try context.readQuery(head, bytes) { (context, name, value) throws(Problem) in try read(name, value, &context) }
  }

  mutating func read(
    _ name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ context: inout some TaskHost
  ) throws(Problem) {
    if name.equals("prefix") {
      // It travels as a key behind one byte.
      guard value.count < context.limits.key else {
        throw Problem(.invalid, "prefix must be shorter than the key length limit (limits.key).")
      }
      prefix = [UInt8](value)
    } else if name.equals("limit") {
      guard let number = value.asInteger, number >= 1, number <= context.limits.listingKeys else {
        throw Problem(.invalid, "limit must be a number from 1 to limits.listingKeys (10000 by default).")
      }
      limit = Int(number)
    } else if name.equals("after") {
      after = [UInt8](value)
    } else if name.equals("before") {
      before = [UInt8](value)
    } else if name.equals("count") {
      guard let flag: Bool = value.asBoolean else { throw Problem(.invalid, "count must be true or false.") }
      isCount = flag
    } else if name.equals("read") {
      var operation: Operation = Operation(kind: .get, key: KeyRef(name))
      try KeyRequest.read(clusterWord: name, value, &operation, &context.turn)
      readLevel = operation.options.readLevel
    } else if name.equals("values") {
      guard let flag = value.asBoolean else { throw Problem(.invalid, "values must be true or false.") }
      showsValues = flag
    } else if name.equals("order") {
      try read(order: value)
    } else if name.equals("wait") {
      throw Problem(.invalid, "wait requires handle. To follow a map's changes, use GET /v1/watch.")
    } else {
      throw context.unknownParameter(name, known: "prefix, limit, after, before, values, order, count and read")
    }
  }

  private mutating func read(order value: UnsafeRawBufferPointer) throws(Problem) {
    isDescending = value.first == UInt8(ascii: "-")
    let name = UnsafeRawBufferPointer(rebasing: value.dropFirst(isDescending ? 1 : 0))
    if name.equals("key") {
      order = .key
    } else if name.equals("value") {
      order = .number
    } else if value.equals("hash") {
      order = .place
    } else {
      throw Problem(.invalid, "order must be key, -key, value, -value or hash.")
    }
  }

  /// - Parameter map: with the mark of its mode.
  func range(of map: [UInt8], _ limits: Limits) throws(Problem) -> RangeQuery {
    var range: RangeQuery = RangeQuery(map: map)
    (range.prefix, range.limit, range.isCount, range.readLevel) = (prefix, limit, isCount, readLevel)
    range.showsValues = showsValues ?? (order == .number)
    if hasOpaqueCursor(in: map), !range.showsValues {
      range.bytes = min(range.bytes, Keyspace.pageBytes + limit * (40 + map.count))
    }
    if order == .number {
      range.order = isDescending ? .descendingNumber : .ascendingNumber
    } else if !hasOpaqueCursor(in: map) {
      (range.order, range.isReversed) = (.key, isDescending)
    } else if isCount || !before.isEmpty {
      throw Problem(.invalid, "count and before cannot be combined with order=hash.")
    } else if order == nil, after.first == Self.keyCursorMark {
      guard let key: [UInt8] = Base64.decodeFromURL(after.dropFirst()) else { throw .badCursor }
      (range.order, range.after) = (.key, key)
    } else if order == nil, after.isEmpty, !prefix.isEmpty {
      (range.order, range.allowsHashOrder) = (.key, true)
    } else {
      let (partition, tag): (UInt16, UInt32) = try cursor()
      range.after = KeyOrder.position(partition: partition, tag: tag)
    }
    if !hasOpaqueCursor(in: map) {
      (range.after, range.before) = try (position(after, range.order, limits), position(before, range.order, limits))
    }
    return range
  }

  /// Whether the client has left the order to the node, or has chosen hash order.
  func hasOpaqueCursor(in map: [UInt8]) -> Bool {
    order == .place || order == nil && !isCount && before.isEmpty && map.first != KeyRef.atomicMark
  }

  private func position(_ text: [UInt8], _ order: KeyOrder, _ limits: Limits) throws(Problem) -> [UInt8]? {
    guard !text.isEmpty else { return nil }
    let bound: ListingTerms.Bound = order.isNumeric ? try bound(text, limits) : ListingTerms.Bound(key: text)
    guard bound.key.count <= limits.key else { throw .keyTooLong }
    return order.position(bound.number, key: bound.key)
  }

  /// The `after` that continues at a position in hash or key order.
  func cursor(at position: [UInt8], of range: RangeQuery) -> [UInt8] {
    guard range.order != .hash else {
      let (partition, tag): (UInt16, UInt32) = KeyOrder.cursor(at: position)
      return Array(Self.text(ofCursor: partition, tag).utf8)
    }
    return hasOpaqueCursor(in: range.map) ? [Self.keyCursorMark] + Base64.encodeForURL(position) : position
  }

  /// The state of a listing with values or in an order; nil for one of keys alone.
  func sortedListing(_ limits: Limits) throws(Problem) -> SortedListing? {
    var listing = SortedListing()
    listing.options.order = order ?? .place
    listing.options.isDescending = isDescending
    listing.options.showsValues = showsValues ?? (order == .number)
    listing.limit = limit
    switch listing.options.order {
    case .place: guard listing.options.showsValues else { return nil }
    case .key:
      guard after.count <= limits.key else { throw .keyTooLong }
      if !after.isEmpty { listing.options.behind = ListingTerms.Bound(key: after) }
    case .number: if !after.isEmpty { listing.options.behind = try bound(after, limits) }
    }
    return listing
  }

  /// A number, a slash and a key.
  private func bound(_ text: [UInt8], _ limits: Limits) throws(Problem) -> ListingTerms.Bound {
    guard let slash = text.firstIndex(of: UInt8(ascii: "/")), text.count - slash - 1 <= limits.key,
      let number = text[..<slash].withUnsafeBytes({ ListingNumber($0) })
    else {
      throw Problem(.invalid, "before and after must be a number and a key, like the previous page's next: 42/name.")
    }
    return ListingTerms.Bound(number: number, key: [UInt8](text[(slash + 1)...]))
  }

  /// Where a listing in hash order starts.
  func cursor() throws(Problem) -> (partition: UInt16, tag: UInt32) {
    guard order ?? .place == .place, !after.isEmpty else { return (0, 0) }
    let digits = after.compactMap { Text.hexDigit($0) }
    let value = digits.reduce(UInt64(0)) { $0 << 4 | UInt64($1) }
    guard after.count == 12, digits.count == 12, value >> 32 < partitionCount else {
      throw .badCursor
    }
    return (UInt16(value >> 32), UInt32(truncatingIfNeeded: value))
  }

  /// A cursor as text: partition and tag as four and eight hexadecimal digits. It is opaque to clients.
  static func text(ofCursor partition: UInt16, _ tag: UInt32) -> String {
    let digits = String(UInt64(partition) << 32 | UInt64(tag), radix: 16)
    return String(repeating: "0", count: 12 - digits.count) + digits
  }
}

extension Problem {
  static var badCursor: Problem { Problem(.invalid, "after must be the previous page's next.") }
}
