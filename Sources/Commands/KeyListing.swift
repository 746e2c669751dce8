import ArgumentParser
import CommandSupport
import Glibc
import KVClientCore
import ServerWire
import Wire

/// Lists the keys of a map page by page.
struct KeyListing {
  private let node: NodeAddress
  private let path: String
  private var options: String
  private var isSelection: Bool = false
  /// Whether to accept the listing of a node without a majority, which may lack any number of keys.
  var acceptsOutdatedKeys = false
  /// Empty before the first page, nil after the last.
  private var cursor: String? = ""

  init(_ node: NodeAddress, map: String, prefix: String, pageSize: Int = 10_000) throws {
    self.node = node
    path = try mapPath(map) + "?prefix=" + URLText.encode(prefix, inQuery: true)
    // The node can use an index for a prefix, if the order is left to it.
    options = (prefix.isEmpty ? "&order=hash" : "") + "&limit=\(pageSize)"
  }

  /// Has the node sort and filter the keys.
  mutating func select(_ parameters: KeyValuePairs<String, String?>, after: String?) {
    options = parameters.compactMap { name, value in value.map { "&\(name)=\(URLText.encode($0, inQuery: true))" } }
      .joined()
    (cursor, isSelection) = (after ?? "", true)
  }

  /// Nil if the node cannot count, as before 0.5.0.
  func countAtNode() throws -> Int? {
    let selection: String = isSelection ? options + "&after=" + URLText.encode(cursor ?? "", inQuery: true) : ""
    let response: HTTPResponse = try node.target(path + selection + "&count=true").request("GET")
    guard response.status == 200, acceptsOutdatedKeys || response["kvd-stale"] != "cut-off" else { return nil }
    return try response.readJSON(from: node.authority) { Int($0["count"]?.integer ?? 0) }
  }

  mutating func count() throws -> Int {
    if let count: Int = try countAtNode() { return count }
    var total: Int = 0
    while let page: [[UInt8]] = try nextPage() { total += page.count }
    return total
  }

  /// The next page, which may be empty; nil after the last one.
  mutating func nextPage() throws -> [[UInt8]]? {
    guard let after = cursor else { return nil }
    let target = try node.target(
      path + options + (after.isEmpty ? "" : "&after=" + URLText.encode(after, inQuery: true)))
    let response = try request(target, wasReached: !after.isEmpty)
    if response.status == 400, after.isEmpty, !options.isEmpty, !isSelection {
      // The node is older than 0.3.0, or its limits.listingKeys is lower.
      options = ""
      return try nextPage()
    }
    var keys: [[UInt8]] = []
    cursor = try response.readJSON(from: node.authority) { page in
      var elements = page["keys"]?.elements()
      while let element = elements?.next() {
        var key: [UInt8] = []
        if element.string(into: &key) { keys.append(key) }
      }
      return page["next"]?.plainText
    }
    return keys
  }

  /// Waits for the node to have a majority, which it may lack briefly during an election.
  private func request(_ target: Target, wasReached: Bool) throws -> HTTPResponse {
    var window = RetryWindow()
    var progress = ProgressLine()
    defer { progress.clear() }
    while true {
      let response = try Retry.untilAnswered(wasReached: wasReached) { try target.request("GET") }
      if acceptsOutdatedKeys || response["kvd-stale"] != "cut-off" { return response }
      guard window.allowsRetry() else {
        throw ClientFailure(
          description: "\(node) cannot reach a majority of its cluster, so its data may be outdated. "
            + "Use another node, or save its remaining data with `kvd snapshot --partial`.")
      }
      progress.show(Retry.waitingMessage)
      usleep(250_000)
    }
  }
}

/// `kvd keys`: lists the keys of a map.
struct Keys: ClientCommand {
  static let configuration = CommandConfiguration(
    abstract: "List the keys of a map.",
    discussion: "Keys are sorted by their bytes. A list of more than a million keys is printed unsorted.")
  @Argument(help: "List only keys that start with this prefix.") var prefix: String?
  @Option(help: "Map to list.") var map = "default"
  @Option(help: ArgumentHelp("Print only the first n keys.", valueName: "n")) var limit: Int?
  @Option(help: ArgumentHelp("List only keys that come after this one.", valueName: "key")) var after: String?
  @Option(help: ArgumentHelp("List only keys that come before this one.", valueName: "key")) var before: String?
  @Flag(help: "Start with the last key.") var reverse: Bool = false
  @Flag(help: "Sort by numeric value. --after and --before then take a number and a key: 42/name.") var byValue: Bool =
    false
  @Option(help: ArgumentHelp("local, committed or linearizable.", valueName: "level")) var read: String?
  @Flag(help: "Print keys as they arrive, without sorting them.") var unsorted = false
  @Flag(help: "Print only the number of keys.") var count = false
  @Flag(help: "Print one JSON object per key.") var json = false
  @OptionGroup var connection: NodeOptions

  /// Bounds on the keys that are kept in memory for sorting.
  private static var maximumSorted: (keys: Int, bytes: Int) { (1_000_000, 256 << 20) }

  func validate() throws {
    guard limit ?? 1 > 0 else { throw ValidationError("--limit must be at least 1.") }
    guard limit == nil || !count else { throw ValidationError("--count cannot be combined with --limit.") }
  }

  func execute() throws {
    var listing = try KeyListing(connection.address(), map: map, prefix: prefix ?? "")
    listing.acceptsOutdatedKeys = true
    // A node that can count can also find the first keys without listing all.
    let isSelection: Bool =
      try reverse || byValue || after ?? before ?? read != nil
      || limit != nil && !unsorted && listing.countAtNode() != nil
    if isSelection {
      let order: String = (reverse ? "-" : "") + (byValue ? "value" : "key")
      let pageSize: String? = limit.flatMap { $0 < 1000 ? "\($0)" : nil }
      listing.select(
        ["order": order, "values": "false", "before": before, "read": read, "limit": pageSize], after: after)
    }
    if count {
      let total: Int = try listing.count()
      return try StandardOutput.write(json ? "{\"count\":\(total)}\n" : "\(total)\n")
    }
    var remaining = limit ?? .max
    var page: [[UInt8]]? = unsorted || isSelection ? [] : try sortedKeys(&listing)
    while let keys = page?.prefix(remaining) {
      try print(keys)
      remaining -= keys.count
      page = remaining > 0 ? try listing.nextPage() : nil
    }
    if remaining == limit ?? .max, let prefix, prefix.contains("*") {
      printNotice("no key starts with \"\(prefix)\". The argument is a prefix, not a pattern: omit the *.")
    }
  }

  /// Reads and sorts the whole listing. If it is too long, returns the unsorted keys that were read so far.
  private func sortedKeys(_ listing: inout KeyListing) throws -> [[UInt8]] {
    var (keys, bytes): ([[UInt8]], Int) = ([], 0)
    while let page = try listing.nextPage() {
      keys += page
      bytes += page.reduce(0) { $0 + $1.count }
      if let limit, keys.count / 2 > limit {
        keys = Array(keys.sorted { $0.lexicographicallyPrecedes($1) }.prefix(limit))
        bytes = keys.reduce(0) { $0 + $1.count }
      }
      guard keys.count <= Keys.maximumSorted.keys, bytes <= Keys.maximumSorted.bytes else {
        printNotice("too many keys to sort; printing them unsorted.")
        return keys
      }
    }
    return keys.sorted { $0.lexicographicallyPrecedes($1) }
  }

  private func print(_ keys: ArraySlice<[UInt8]>) throws {
    var output = JSONObjectWriter()
    for key in keys {
      if json {
        key.withUnsafeBytes { output.add("key", utf8: $0) }
        output.endLine()
      } else {
        output.bytes += key
        output.bytes.append(UInt8(ascii: "\n"))
      }
    }
    try StandardOutput.show(output.bytes)
  }
}
