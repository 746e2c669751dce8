import KVClientCore
import Wire

/// The settings of a map. A map that has never been configured has the defaults of this type.
public struct KVMapSettings: Hashable, Sendable {
  /// How a map stores its keys.
  public enum Mode: String, Hashable, Sendable {
    /// Keys are spread over all partitions, and replicated.
    case replicated
    /// Values are not replicated, and are lost when their node stops.
    case cache
    /// All keys are in one partition, which ``KVMap/batch(_:concern:)`` requires.
    case atomic
    /// A worker accepts or rejects each write, which `check` requires.
    case checked
  }

  /// Switching to or from `cache` or `atomic` hides the keys that were written in another mode. Unless it is set,
  /// `configure` keeps these two modes.
  public var mode: Mode { didSet { origin.namesMode = true } }
  /// The time to live of new keys that don't specify one; nil for none.
  public var ttl: Duration?
  /// The number of replicas that write concerns refer to; nil for all that the cluster keeps.
  public var replicas: Int?
  /// Bytes of changes that each core keeps for watchers that are slow or reconnect.
  public var history: Int
  /// Whether keys may be evicted when memory is full; nil for the nodes' default. Requires version 0.4.0.
  public var evict: Bool?
  /// Bytes that one copy of the map may take; nil for no limit. Requires version 0.4.0.
  public var quota: Int?
  /// Whether every write waits for the disk, as with ``KVConcern/synced``. Not for caches. Requires version 0.4.0.
  public var sync = false
  /// Whether keys outlive an outage in which nobody could renew them. Not for caches. Requires version 0.5.0.
  public var lease: Bool = false
  /// The lowest level of the map's reads. Not for the map `default`. Requires version 0.5.0.
  public var read: KVReadLevel = .local
  /// The `Cache-Control` of its values in HTTP; nil for `no-cache`. Not for the map `default`. Requires version 0.5.0.
  public var cacheControl: String?

  fileprivate var origin: Origin

  /// It has no effect on equality.
  fileprivate struct Origin: Hashable {
    var namesMode: Bool

    static func == (a: Origin, b: Origin) -> Bool { true }
    func hash(into hasher: inout Hasher) {}
  }

  /// Creates settings.
  public init(mode: Mode? = nil, ttl: Duration? = nil, replicas: Int? = nil, history: Int = 0) {
    self.mode = mode ?? .replicated
    origin = Origin(namesMode: mode != nil)
    self.ttl = ttl
    self.replicas = replicas
    self.history = history
  }

  /// Creates settings that name a mode. This is the signature of version 0.4.0.
  @_disfavoredOverload
  public init(mode: Mode = .replicated, ttl: Duration? = nil, replicas: Int? = nil, history: Int = 0) {
    self.init(mode: Optional(mode), ttl: ttl, replicas: replicas, history: history)
  }
}

extension KVMap {
  /// Returns the map's settings. Requires nodes of version 0.3.0 or later.
  public func settings() async throws -> KVMapSettings {
    let answer = try await client.call(.readMapSettings, map: map, key: "-", terms: ClientTerms())
    guard let response = try? KVCoding.json(answer.bytes, as: SettingsDocument.Response.self),
      let settings = KVMapSettings(response.settings)
    else { throw unexpected(answer) }
    return settings
  }

  /// Replaces all settings of the map. When it returns, they are in effect on all reachable nodes.
  ///
  /// ```swift
  /// try await bank.configure(KVMapSettings(mode: .atomic))
  /// ```
  ///
  /// Every instance of a program may call this at startup with the same settings. It requires nodes of version 0.3.0 or
  /// later, and the role `admin` if the cluster has tokens.
  public func configure(_ settings: KVMapSettings) async throws {
    try await sendSettings(SettingsDocument(settings).bytes)
  }

  /// Changes some settings of the map, and keeps the others. It requires nodes of version 0.5.0 or later.
  ///
  /// ```swift
  /// try await locks.updateSettings(.evict(false), .ttl(nil))
  /// ```
  public func updateSettings(_ changes: KVMapSettings.Change...) async throws {
    let members: [String: String] = Dictionary(changes.map(\.member)) { $1 }
    let body: String = #"{"patch":{\#(members.map { "\"\($0)\":\($1)" }.sorted().joined(separator: ","))}}"#
    try await sendSettings(Array(body.utf8))
  }

  private func sendSettings(_ body: [UInt8]) async throws {
    var terms: ClientTerms = ClientTerms()
    terms.once = client.retryKey(waits: true)
    _ = try await client.call(.setMapSettings, map: map, key: "-", value: body, terms: terms)
  }
}

extension KVMapSettings {
  /// A new value for the property of the same name.
  public enum Change: Hashable, Sendable {
    case mode(Mode)
    case ttl(Duration?)
    case replicas(Int?)
    case history(Int)
    case evict(Bool?)
    case quota(Int?)
    case sync(Bool)
    case lease(Bool)
    case read(KVReadLevel)
    case cacheControl(String?)

    /// Its name, and its value as JSON.
    fileprivate var member: (String, String) {
      switch self {
      case .mode(let mode): ("mode", #""\#(mode.rawValue)""#)
      case .ttl(let ttl): ("ttl", #""\#(SettingsDocument(KVMapSettings(ttl: ttl)).ttl)""#)
      case .replicas(let count): ("replicas", count?.description ?? "null")
      case .history(let bytes): ("history", bytes.description)
      case .evict(let evicts): ("evict", evicts?.description ?? "null")
      case .quota(let bytes): ("quota", bytes?.description ?? "null")
      case .sync(let syncs): ("sync", syncs.description)
      case .lease(let isLease): ("lease", isLease.description)
      case .read(let level): ("read", #""\#(level)""#)
      case .cacheControl(let text): ("cache-control", text.map(SettingsDocument.quoted) ?? "null")
      }
    }
  }
}

/// Map settings as nodes send and receive them.
struct SettingsDocument: Decodable {
  /// The reply to both operations.
  struct Response: Decodable { let settings: SettingsDocument }

  let mode: String?
  let ttl: String
  let replicas: Int?
  let history: Int
  let evict: Bool?
  let quota: Int?
  let sync: Bool?
  let lease: Bool?
  let read: String?
  let cacheControl: String?

  private enum CodingKeys: String, CodingKey {
    case mode, ttl, replicas, history, evict, quota, sync, lease, read
    case cacheControl = "cache-control"
  }

  fileprivate static func quoted(_ text: String) -> String {
    var json: [UInt8] = []
    Array(text.utf8).withUnsafeBytes { appendJSONString($0, to: &json) }
    return String(decoding: json, as: UTF8.self)
  }

  init(_ settings: KVMapSettings) {
    // Zero would mean that keys never expire.
    ttl = "\(settings.ttl.map { max(1, $0.milliseconds) } ?? 0)ms"
    (mode, replicas, history) = (
      settings.origin.namesMode ? settings.mode.rawValue : nil, settings.replicas, settings.history
    )
    (evict, quota, sync) = (settings.evict, settings.quota, settings.sync)
    (lease, cacheControl) = (settings.lease, settings.cacheControl)
    read = settings.read == .local ? nil : "\(settings.read)"
  }

  var bytes: [UInt8] {
    let replicas = replicas.map(String.init) ?? "null"
    // Older nodes refuse these.
    var newer: String =
      (evict.map { #","evict":\#($0)"# } ?? "") + (quota.map { #","quota":\#($0)"# } ?? "")
      + (sync == true ? #","sync":true"# : "")
    if lease == true { newer += #","lease":true"# }
    if let read { newer += #","read":"\#(read)""# }
    if let cacheControl { newer += #","cache-control":\#(Self.quoted(cacheControl))"# }
    let mode: String = mode.map { #""mode":"\#($0)","# } ?? ""
    return Array(#"{\#(mode)"ttl":"\#(ttl)","replicas":\#(replicas),"history":\#(history)\#(newer)}"#.utf8)
  }
}

extension KVMapSettings {
  /// Nil if the mode is unknown or the time to live is invalid.
  init?(_ document: SettingsDocument) {
    let milliseconds = Text.parseDuration(Array(document.ttl.utf8), document.ttl.utf8.count)
    guard let mode = Mode(rawValue: document.mode ?? Mode.replicated.rawValue), let milliseconds else { return nil }
    self.init(
      mode: mode, ttl: milliseconds == 0 ? nil : .milliseconds(milliseconds), replicas: document.replicas,
      history: document.history)
    (evict, quota, sync) = (document.evict, document.quota, document.sync ?? false)
    (lease, cacheControl) = (document.lease ?? false, document.cacheControl)
    read = [KVReadLevel.committed, .linearizable].first { "\($0)" == document.read } ?? .local
  }
}
