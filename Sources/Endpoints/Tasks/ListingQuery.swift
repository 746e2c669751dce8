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

  init(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ context: inout some TaskHost)
    throws(Problem)
  {
    limit = min(1000, context.limits.listingKeys)
    try context.readQuery(head, bytes) { (context, name, value) throws(Problem) in try read(name, value, &context) }
  }

  private mutating func read(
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
    } else if name.equals("values") {
      guard let flag = value.asBoolean else { throw Problem(.invalid, "values must be true or false.") }
      showsValues = flag
    } else if name.equals("order") {
      try read(order: value)
    } else if name.equals("wait") {
      throw Problem(.invalid, "wait requires handle. To follow a map's changes, use GET /v1/watch.")
    } else {
      throw context.unknownParameter(name, known: "prefix, limit, after, values and order")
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
    else { throw Problem(.invalid, "after must be the previous page's next, a number and a key: 42/name.") }
    return ListingTerms.Bound(number: number, key: [UInt8](text[(slash + 1)...]))
  }

  /// Where a listing in hash order starts.
  func cursor() throws(Problem) -> (partition: UInt16, tag: UInt32) {
    guard order ?? .place == .place, !after.isEmpty else { return (0, 0) }
    let digits = after.compactMap { Text.hexDigit($0) }
    let value = digits.reduce(UInt64(0)) { $0 << 4 | UInt64($1) }
    guard after.count == 12, digits.count == 12, value >> 32 < partitionCount else {
      throw Problem(.invalid, "after must be the previous page's next.")
    }
    return (UInt16(value >> 32), UInt32(truncatingIfNeeded: value))
  }

  /// A cursor as text: partition and tag as four and eight hexadecimal digits. It is opaque to clients.
  static func text(ofCursor partition: UInt16, _ tag: UInt32) -> String {
    let digits = String(UInt64(partition) << 32 | UInt64(tag), radix: 16)
    return String(repeating: "0", count: 12 - digits.count) + digits
  }
}
