import ArgumentParser
import CommandSupport
import KVClientCore
import Wire

/// The settings of a map, as the HTTP API reports them.
struct MapSettingsReport {
  var mode: String
  /// A duration; `0ms` for none.
  var ttl: String
  var replicas: Int64?
  /// A size.
  var history: String
  /// `on` or `off`, and a size; nil if they are not set.
  var evict: String?
  var quota: String?
  var syncs: Bool
  var isLease: Bool
  var read: String?
  var cacheControl: String?

  init(_ object: JSONValue?) {
    mode = object?["mode"]?.plainText ?? "replicated"
    ttl = object?["ttl"]?.plainText ?? "0ms"
    replicas = object?["replicas"]?.integer
    history = "\(object?["history"]?.integer ?? 0)"
    evict = object?["evict"]?.boolean.map { $0 ? "on" : "off" }
    quota = object?["quota"]?.integer.map { "\($0)" }
    syncs = object?["sync"]?.boolean ?? false
    isLease = object?["lease"]?.boolean ?? false
    read = object?["read"]?.plainText
    cacheControl = object?["cache-control"]?.plainText
  }

  /// The default time to live in milliseconds; 0 for none.
  var timeToLive: UInt64 { (try? parseTimeToLive(ttl)) ?? 0 }

  /// The settings for people, by name.
  var fields: [(name: String, value: String)] {
    [
      ("mode", mode), ("ttl", timeToLive == 0 ? "none" : ttl), ("replicas", replicas.map { "\($0)" } ?? "default"),
      ("history", history),
    ]
  }

  /// The settings that are shown only if they are set.
  var optionalFields: [(name: String, value: String)] {
    [
      ("evict", evict), ("quota", quota), ("sync", syncs ? "on" : nil), ("lease", isLease ? "on" : nil), ("read", read),
      ("cache-control", cacheControl),
    ]
    .compactMap { name, value in value.map { (name, $0) } }
  }

  /// Requests a page of a map's keys, which includes its settings.
  static func request(_ map: String, at node: NodeAddress, wasReached: Bool = false) throws -> HTTPResponse {
    func get(_ query: String) throws -> HTTPResponse {
      let target = try node.target(mapPath(map) + query)
      return try Retry.untilAnswered(wasReached: wasReached) { try target.request("GET") }
    }
    // Without an order, a node would sort an atomic map. Nodes before 0.3.0 reject this one.
    let response = try get("?limit=1&order=hash")
    return response.status == 400 ? try get("?limit=1") : response
  }
}

/// `kvd map`: shows or changes the settings of a map.
struct MapCommand: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "map", abstract: "Show or change the settings of a map, or delete it.",
    discussion: "Settings that are not specified keep their values.")
  @Argument(help: "Name of the map.") var map: String
  @Option(help: "replicated, cache, atomic or checked.") var mode: String?
  @Option(help: ArgumentHelp("Default time to live of new keys, such as 1h, or none.", valueName: "duration"))
  var ttl: String?
  @Option(help: ArgumentHelp("Replicas that count towards write concerns, or default.", valueName: "n"))
  var replicas: String?
  @Option(help: ArgumentHelp("Changes that each core keeps for watchers, such as 16MiB.", valueName: "size"))
  var history: String?
  @Option(help: "Whether keys may be evicted: on, off or default.") var evict: String?
  @Option(help: ArgumentHelp("Memory for one copy of the map, such as 1GiB, or none.", valueName: "size"))
  var quota: String?
  @Option(help: "Whether every write waits for the disk: on or off.") var sync: String?
  @Option(help: "Whether keys outlive an outage in which nobody could renew them: on or off.") var lease: String?
  @Option(help: ArgumentHelp("Lowest read level: local, committed or linearizable.", valueName: "level")) var read:
    String?
  @Option(help: ArgumentHelp("Cache-Control of the values, such as max-age=60, or default.", valueName: "text"))
  var cacheControl: String?
  @Flag(help: "Change the mode even if that hides the map's keys.") var force = false
  @Flag(help: "Delete all keys of the map, and its settings.") var delete: Bool = false
  @Flag(help: "Print the settings as a JSON object.") var json = false
  @OptionGroup var connection: NodeOptions

  private var hasChanges: Bool {
    [mode, ttl, replicas, history, evict, quota, sync, lease, read, cacheControl].contains { $0 != nil }
  }

  mutating func validate() throws {
    if delete, hasChanges { throw ValidationError("--delete cannot be combined with settings.") }
    if ttl == "none" { ttl = "0" }
    _ = try ttl.map(parseTimeToLive)
    if let mode, !["replicated", "cache", "atomic", "checked"].contains(mode) {
      throw ValidationError("--mode expects replicated, cache, atomic or checked, not \"\(mode)\".")
    }
    if let evict, !["on", "off", "default"].contains(evict) {
      throw ValidationError("--evict expects on, off or default, not \"\(evict)\".")
    }
    if let sync, !["on", "off"].contains(sync) { throw ValidationError("--sync expects on or off, not \"\(sync)\".") }
    if let lease, !["on", "off"].contains(lease) {
      throw ValidationError("--lease expects on or off, not \"\(lease)\".")
    }
    if let read, !["local", "committed", "linearizable"].contains(read) {
      throw ValidationError("--read expects local, committed or linearizable, not \"\(read)\".")
    }
    if let replicas, replicas != "default", Int64(replicas) == nil {
      throw ValidationError("--replicas expects a number or default, not \"\(replicas)\".")
    }
  }

  func execute() throws {
    let node = try connection.address()
    guard !delete else {
      var count: Int = 0
      if let refusal: HTTPResponse = try KeyDeletion(node: node, map: map, prefix: nil).run(count: &count) {
        throw refusal.failure(from: node.authority)
      }
      return try StandardOutput.write(json ? "{\"deleted\":\(count)}\n" : "\(counted(count, "key")) deleted\n")
    }
    var response = try MapSettingsReport.request(map, at: node)
    if hasChanges {
      let current = try response.readJSON(from: node.authority) { MapSettingsReport($0["settings"]) }
      if let mode, !force { try protectKeys(from: current.mode, to: mode, at: node) }
      response = try node.target(mapPath(map)).request("PUT", body: body(changing: current))
    }
    let text = try response.readJSON(from: node.authority) { document in
      if json { return (document["settings"]?.bytes.string ?? "{}") + "\n" }
      let settings = MapSettingsReport(document["settings"])
      return (settings.fields + settings.optionalFields).map { "\($0.name): \($0.value)\n" }.joined()
    }
    try StandardOutput.write(text)
  }

  /// A PUT replaces all settings, so it must repeat the unchanged ones.
  private func body(changing current: MapSettingsReport) -> [UInt8] {
    var object = JSONObjectWriter()
    object.add("mode", mode ?? current.mode)
    object.add("ttl", ttl ?? current.ttl)
    object.add("history", history ?? current.history)
    if let count = replicas == nil ? current.replicas : replicas.flatMap({ Int64($0) }) {
      object.add("replicas", json: "\(count)".utf8)
    }
    if let evict = evict ?? current.evict, evict != "default" { object.add("evict", json: "\(evict == "on")".utf8) }
    if let quota = quota ?? current.quota, quota != "none" { object.add("quota", quota) }
    if sync.map({ $0 == "on" }) ?? current.syncs { object.add("sync", json: "true".utf8) }
    if lease.map({ $0 == "on" }) ?? current.isLease { object.add("lease", json: "true".utf8) }
    if let level: String = read ?? current.read, level != "local" { object.add("read", level) }
    if let text: String = cacheControl ?? current.cacheControl, text != "default" { object.add("cache-control", text) }
    return object.line()
  }

  /// Caches and atomic maps store their keys separately from those of the other modes.
  private func protectKeys(from old: String, to new: String, at node: NodeAddress) throws {
    guard old != new, map != "default", [old, new].contains(where: { $0 == "cache" || $0 == "atomic" }) else { return }
    var listing = try KeyListing(node, map: map, prefix: "", pageSize: 1)
    while let keys = try listing.nextPage() {
      guard keys.isEmpty else {
        throw ClientFailure(
          description: "changing the mode from \(old) to \(new) would hide the keys of map \"\(map)\". "
            + "Export or delete them first, or use --force.")
      }
    }
  }
}
