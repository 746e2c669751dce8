import KVClientCore
import Wire

/// The settings of the in-memory node's maps.
struct MemoryMaps: Sendable {
  private var settings: [[UInt8]: KVMapSettings] = [:]

  init(atomic: Set<String>, checked: Set<String>) {
    for name in atomic { settings[Array(name.utf8)] = KVMapSettings(mode: .atomic) }
    for name in checked { settings[Array(name.utf8)] = KVMapSettings(mode: .checked) }
  }

  static var cacheSync: ClientAnswer { ClientAnswer(error: 400, "A map in mode cache does not support sync.") }

  func isCache(_ map: [UInt8]) -> Bool { settings[map]?.mode == .cache }
  func isAtomic(_ map: [UInt8]) -> Bool { settings[map]?.mode == .atomic }
  func isChecked(_ map: [UInt8]) -> Bool { settings[map]?.mode == .checked }

  /// The name under which a map's keys are stored. As on a real node, atomic maps and caches have a prefix.
  func storedName(_ map: [UInt8]) -> [UInt8] {
    switch settings[map]?.mode {
    case .atomic: [RecordLayout.atomicMark] + map
    case .cache: [RecordLayout.cacheMark] + map
    default: map
    }
  }

  /// When a new key without a time to live of its own expires (milliseconds since 1970); 0 for never.
  func defaultExpiry(storedName: [UInt8]) -> UInt64 {
    let isMarked = storedName.first == RecordLayout.atomicMark || storedName.first == RecordLayout.cacheMark
    let ttl = settings[isMarked ? Array(storedName.dropFirst()) : storedName]?.ttl
    return ttl.map { MemoryData.now() + UInt64($0.milliseconds) } ?? 0
  }

  /// Executes `readMapSettings`.
  func read(_ map: [UInt8]) -> ClientAnswer {
    let document = SettingsDocument(settings[map] ?? KVMapSettings()).bytes
    return ClientAnswer(status: 200, bytes: Array(#"{"settings":"#.utf8) + document + [UInt8(ascii: "}")])
  }

  /// All settings after a request, which may have the form `{"patch":{…}}`.
  private func resolvingPatch(_ body: [UInt8], of map: [UInt8]) throws -> [UInt8] {
    let prefix: String.UTF8View = #"{"patch":"#.utf8
    guard body.starts(with: prefix) else { return body }
    var merged: [UInt8] = []
    try SettingsDocument(settings[map] ?? KVMapSettings()).bytes.withUnsafeBytes { current in
      try body.dropFirst(prefix.count).dropLast().withUnsafeBytes {
        try JSONMergePatch.apply($0, to: current, limits: JSONLimits(), into: &merged)
      }
    }
    return merged
  }

  /// Executes `setMapSettings`.
  mutating func set(_ map: [UInt8], _ body: [UInt8]) -> ClientAnswer {
    guard let document = try? KVCoding.json(resolvingPatch(body, of: map), as: SettingsDocument.self),
      var new = KVMapSettings(document),
      new.history >= 0
    else { return ClientAnswer(error: 400, "history must not be negative.") }
    guard (1...MemoryLimits.replicas).contains(new.replicas ?? 1) else {
      return ClientAnswer(error: 400, "replicas must be from 1 to \(MemoryLimits.replicas).")
    }
    if document.mode == nil, isAtomic(map) || isCache(map) { new.mode = settings[map]!.mode }
    guard new.mode == .replicated || !map.isEmpty else {
      return ClientAnswer(error: 400, "The default map's mode cannot be changed. Use a named map.")
    }
    guard !new.sync || new.mode != .cache else { return Self.cacheSync }
    guard !new.lease || new.mode != .cache else {
      return ClientAnswer(error: 400, "A map in mode cache does not support lease.")
    }
    guard !map.isEmpty || new.read == .local && new.cacheControl == nil else {
      return ClientAnswer(error: 400, "The default map does not support read and cache-control. Use a named map.")
    }
    settings[map] = new
    return read(map)
  }
}
