import ArgumentParser
import CommandSupport
import Glibc
import KVClientCore
import Reactor
import ServerWire
import Wire

/// The arguments that select one key.
struct KeyOptions: ParsableArguments {
  @Option(help: "Map that contains the key. (default: default)") var map: String?
  @OptionGroup var connection: NodeOptions

  static var help: ArgumentHelp { "Key, or a URL such as http://host:3000/key. With --map, it is never read as a URL." }

  /// Whether the argument is read as a URL: it starts with a scheme (RFC 3986, section 3.1), and no map is given.
  func isURL(_ key: String) -> Bool {
    map == nil && key.drop { $0.isLetter || $0.isNumber || "+-.".contains($0) }.hasPrefix("://")
  }

  /// If the argument looks like a URL or a path of the API, deletes the key of that name, which `kvd keys` may have
  /// printed. Returns whether there was one.
  func deleteAmbiguousKey(_ key: String, syncs: Bool) throws -> Bool {
    let isURL = isURL(key)
    guard isURL || map == nil && key.hasPrefix("v1/"),
      let home = try isURL ? connection.homeAddress() : connection.address()
    else { return false }
    let isElsewhere = isURL && (try? home.isOrigin(of: Target(key))) != true
    do {
      let response = try home.target("/v1/maps/default/" + URLText.encode(key).addingSync(syncs)).request("DELETE")
      // After 403 the key may exist, and a token that can list it must not turn it into a request to another host.
      guard response.status < 500, response.status != 429, response.status != 403 || !isElsewhere else {
        throw response.failure(from: home.authority)
      }
      if response.status == 404, !isURL {
        printNotice("\"\(key)\" is no key, so it is read as an API path. That is deprecated: use a URL or --map.")
      }
      return response.status < 300
    } catch let error as ReactorError where isElsewhere && error.errno != ETIMEDOUT {
      // A URL of another node must work while this one is down.
      return false
    }
  }

  /// Sends a request for a key and returns the response.
  ///
  /// - Parameter query: parameters; those without a value are omitted.
  /// - Throws: `ClientFailure` if the status is not a success.
  func request(
    _ method: String, _ key: String, query: KeyValuePairs<String, String?> = [:], body: [UInt8] = [],
    fields: [String] = []
  ) throws -> HTTPResponse {
    guard !key.isEmpty else { throw ValidationError("The key is empty.") }
    let isURL = isURL(key)
    guard !isURL || connection.node == nil else {
      throw ValidationError("--node cannot be combined with a URL. If \"\(key)\" is a key, add --map default.")
    }
    var url = try isURL ? key : connection.address().url + (map.map(mapPath) ?? "") + "/" + URLText.encode(key)
    for case (let name, let value?) in query {
      url += "\(url.contains("?") ? "&" : "?")\(name)=\(URLText.encode(value, inQuery: true))"
    }
    let target = try Target(url)
    let segments: [Substring] = url.prefix { $0 != "?" && $0 != "#" }.split(
      separator: "/", omittingEmptySubsequences: false)
    if method == "DELETE", segments.count == 6, segments[3...4] == ["v1", "maps"] {
      throw ClientFailure(description: "\"\(key)\" names a map, not a key. To delete the map, use kvd map --delete.")
    }
    let home = try isURL && !ClientToken.current().isEmpty ? connection.homeAddress() : nil
    let sendsToken = home?.isOrigin(of: target) ?? true
    let response = try target.request(method, body: body, fields: fields, sendsToken: sendsToken)
    guard response.status >= 300 else { return response }
    if response.status == 401, !sendsToken, let home {
      throw ClientFailure(
        description: "\(target.address) requires a token, but yours is sent only to the selected node, \(home). "
          + "Select the other node with KVD_NODE.")
    }
    throw response.failure(from: target.address, message: message(response.status, key, isURL: isURL))
  }

  /// A better message than the node's, if there is one.
  private func message(_ status: Int, _ key: String, isURL: Bool) -> String? {
    if isURL { return status == 404 ? "\(key) not found." : nil }
    if map == nil, status == 405 || status == 404 && key.hasPrefix("v1/") {
      return "\"\(key)\" is reserved for the HTTP API. To use it as a key, add --map default."
    }
    guard status == 404 else { return nil }
    let message = "key \"\(key)\" not found in map \"\(map ?? "default")\"."
    guard map == nil, let slash = key.firstIndex(of: "/"), let colon = key[..<slash].lastIndex(of: ":"),
      colon > key.startIndex, UInt16(key[key.index(after: colon)..<slash]) != nil
    else { return message }
    return message + " If you meant a URL, write http://\(key)"
  }
}

/// `kvd get`: prints a value.
struct Get: ClientCommand {
  static let configuration = CommandConfiguration(abstract: "Print the value of a key.")
  @Argument(help: KeyOptions.help) var key: String
  @Flag(help: "Print a JSON object with the value, its content type, time to live and revision.") var json = false
  @OptionGroup var options: KeyOptions

  func execute() throws {
    let response = try options.request("GET", key)
    guard json else {
      // On a terminal, the prompt would otherwise follow the value on its line.
      let needsNewline = isatty(1) == 1 && response.body.last != UInt8(ascii: "\n")
      return try StandardOutput.show(needsNewline ? response.body + [UInt8(ascii: "\n")] : response.body, isLast: true)
    }
    var object = JSONObjectWriter()
    response.withEntry(map: options.map ?? "default", key: Array(key.utf8)) { entry in
      object.add(entry, includingMap: !options.isURL(key))
    }
    object.add("revision", response.revision)
    try StandardOutput.show(object.line(), isLast: true)
  }
}

/// `kvd set`: stores a value from the command line or standard input.
struct Set: ClientCommand {
  static let configuration = CommandConfiguration(abstract: "Store a value.", aliases: ["put"])
  @Argument(help: KeyOptions.help) var key: String
  @Argument(help: "Value to store. (default: standard input)") var value: String?
  @Option(help: ArgumentHelp("Time to live, such as 30s or 1h.", valueName: "duration")) var ttl: String?
  @Option(help: "Content type to store with the value, such as application/json.") var type: String?
  @Flag(help: "Print a JSON object with the new revision.") var json = false
  @OptionGroup var sync: SyncOption
  @OptionGroup var options: KeyOptions

  func validate() throws {
    _ = try ttl.map(parseTimeToLive)
    guard type.map({ Entry.isContentType($0.utf8) && $0.contains("/") }) != false else {
      throw ValidationError("--type expects a content type such as text/plain.")
    }
  }

  func execute() throws {
    let body = try value.map { Array($0.utf8) } ?? StandardInput.readAll()
    let fields = type.map { ["Content-Type: \($0)"] } ?? []
    let response = try options.request(
      "PUT", key, query: ["ttl": ttl, "sync": sync.parameter], body: body, fields: fields)
    guard json else { return }
    var object = JSONObjectWriter()
    object.add("created", json: "\(response.status == 201)".utf8)
    object.add("revision", response.revision)
    try StandardOutput.write(object.line())
  }
}

/// `kvd incr`: adds to a counter.
struct Increment: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "incr", abstract: "Increment a counter and print its new value.",
    discussion: "A missing key counts as 0.")
  @Argument(help: KeyOptions.help) var key: String
  @Option(parsing: .unconditional, help: ArgumentHelp("Amount to add; may be negative.", valueName: "n"))
  var by: Int64 = 1
  @Option(parsing: .unconditional, help: ArgumentHelp("Fail instead of decrementing below this.", valueName: "n"))
  var min: Int64?
  @Option(parsing: .unconditional, help: ArgumentHelp("Fail instead of incrementing above this.", valueName: "n"))
  var max: Int64?
  @Option(help: ArgumentHelp("New time to live, such as 30s or 1h.", valueName: "duration")) var ttl: String?
  @Flag(help: "Print a JSON object with the new value and revision.") var json = false
  @OptionGroup var sync: SyncOption
  @OptionGroup var options: KeyOptions

  func validate() throws { _ = try ttl.map(parseTimeToLive) }

  func execute() throws {
    let response = try options.request(
      "POST", key,
      query: [
        "op": "incr", "by": "\(by)", "min": min?.description, "max": max?.description, "ttl": ttl,
        "sync": sync.parameter,
      ])
    guard json else { return try StandardOutput.show(response.body + [UInt8(ascii: "\n")]) }
    var object = JSONObjectWriter()
    object.add("value", json: response.body)
    object.add("revision", response.revision)
    try StandardOutput.show(object.line())
  }
}

/// `kvd del`: deletes a key, or all keys with a prefix.
struct Delete: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "del", abstract: "Delete a key, or all keys with a prefix.", aliases: ["delete", "rm"])
  @Argument(help: KeyOptions.help) var key: String?
  @Option(help: "Delete all keys that start with this prefix.") var prefix: String?
  @Flag(help: "Delete all keys of the map.") var all = false
  @Flag(help: "With --prefix or --all: only count the keys.") var dryRun = false
  @Flag(help: "Print a JSON object with the number of deleted keys.") var json = false
  @OptionGroup var sync: SyncOption
  @OptionGroup var options: KeyOptions

  func validate() throws {
    guard [key != nil, prefix != nil, all].count(where: { $0 }) == 1 else {
      throw ValidationError("Specify exactly one of a key, --prefix and --all.")
    }
    // An unset shell variable must not empty the map.
    guard prefix != "" else { throw ValidationError("--prefix is empty. To delete all keys of the map, use --all.") }
    guard key == nil || !dryRun else { throw ValidationError("--dry-run requires --prefix or --all.") }
  }

  func execute() throws {
    var count = 1
    if let key {
      if try !options.deleteAmbiguousKey(key, syncs: sync.isOn) {
        _ = try options.request("DELETE", key, query: ["sync": sync.parameter])
      }
    } else {
      count = try deleteMatchingKeys()
    }
    if json {
      try StandardOutput.write("{\"\(dryRun ? "matched" : "deleted")\":\(count)}\n")
    } else if key == nil {
      try StandardOutput.write("\(counted(count, "key")) \(dryRun ? "would be deleted" : "deleted")\n")
    }
  }

  private func deleteMatchingKeys() throws -> Int {
    let (node, map) = (try options.connection.address(), options.map ?? "default")
    var listing = try KeyListing(node, map: map, prefix: prefix ?? "")
    if dryRun { return try listing.count() }
    var progress = ProgressLine()
    defer { progress.clear() }
    var count = 0
    do {
      // Older nodes cannot delete a prefix, and --all keeps the settings.
      if prefix != nil,
        try KeyDeletion(node: node, map: map, prefix: prefix, syncs: sync.isOn).run(count: &count) == nil
      {
        return count
      }
      while let keys = try listing.nextPage() {
        progress.show("deleting: \(counted(count, "key"))")
        try delete(keys, in: map, at: node, count: &count)
      }
    } catch let error where count > 0 {
      throw ClientFailure(description: "\(error)\nStopped after deleting \(counted(count, "key")).")
    }
    return count
  }

  private func delete(_ keys: [[UInt8]], in map: String, at node: NodeAddress, count: inout Int) throws {
    let operations = keys.map { key in
      var operation = JSONObjectWriter()
      operation.add("op", "delete")
      operation.add("map", map)
      key.withUnsafeBytes { operation.add("key", utf8: $0) }
      operation.add(sync: sync.isOn)
      return operation.line()
    }
    var refusal: String?
    try BatchSender(node: node).send(operations) { _, status, detail in
      if status < 300 { count += 1 } else if status != 404 { refusal = refusal ?? detail }
    }
    if let refusal { throw ClientFailure(description: refusal) }
  }
}

extension HTTPResponse {
  /// The ETag without its quotes.
  fileprivate var revision: String? { self["etag"]?.filter { $0 != "\"" } }
}
