import ServerWire
import Wire

/// What `PUT /v1/maps/{map}` sets for a map. Part of the topology, so that every node knows it and it survives as long
/// as the cluster does.
package struct MapSettings: Equatable, Sendable {
  /// Where a map's values are. The numbers are in the topology's bytes.
  package enum Mode: UInt8, Sendable {
    /// At all that hold the key's partition.
    case replicated = 0
    /// At the owner of the key's partition alone, and for a while at nodes that read them: see `Core+Cache`.
    case cache = 1
    /// As `replicated`, with all keys of the map in one partition.
    case atomic = 2
    /// As `replicated`, and a worker checks each write before it is done: see `Core+Checks`.
    case checked = 3

    /// What requests and answers call it.
    package var name: StaticString {
      switch self {
      case .replicated: "replicated"
      case .cache: "cache"
      case .atomic: "atomic"
      case .checked: "checked"
      }
    }
  }

  /// How many nodes `majority` and `all` of a write count, if the cluster has more copies; 0 for all of them.
  package var replicas: UInt16 = 0
  package var mode = Mode.replicated
  /// Milliseconds to live for writes that name none; 0 for no expiry.
  package var timeToLive: UInt64 = 0
  /// Bytes of history kept for change streams; 0 for the default.
  package var history: UInt64 = 0
  /// Whether its keys may be evicted; nil to follow `--evict`.
  package var evicts: Bool?
  /// Bytes that one copy of its records may take; 0 for no limit.
  package var quota: UInt64 = 0
  /// Whether every write is confirmed only once it is on disk. Needs `Feature.syncedWrites`.
  package var syncs = false
  /// Whether keys outlive their expiry after a time in which nobody could renew them.
  package var isLease: Bool = false
  /// The lowest level of its reads.
  package var readLevel: ReadLevel = .local
  /// The `Cache-Control` of its values, at most `maximumCacheControl` bytes; empty for `no-cache`.
  package var cacheControl: [UInt8] = []
  /// Rises with each change. In a command: the version that it replaces, or for a new entry the highest one of any map.
  package var version: UInt64 = 0

  /// Whether it has settings that need `Feature.mapMemory`.
  package var limitsMemory: Bool { evicts != nil || quota > 0 }
  /// Whether it has settings that concern reads, and any that need `Feature.leases`.
  package var affectsReads: Bool { readLevel != .local || !cacheControl.isEmpty }
  package var isExtended: Bool { isLease || affectsReads }
  package static var maximumCacheControl: Int { 128 }

  /// Whether the map behaves like one without settings.
  package var isDefault: Bool {
    replicas == 0 && mode == .replicated && timeToLive == 0 && history == 0 && !limitsMemory && !syncs && !isExtended
  }

  package init() {}
}

/// A map that has settings; the map "default" has the empty name.
package struct MapEntry: Equatable, Sendable {
  /// At most 200 bytes.
  package var name: [UInt8]
  package var settings: MapSettings

  package init(name: [UInt8], settings: MapSettings) {
    self.name = name
    self.settings = settings
  }
}

extension Topology {
  /// Maps with settings at most; a map without needs no entry.
  package static let maximumMaps: Int = SnapshotModes.maximumMaps

  /// A map's settings, defaults when it has none.
  package func settings(of name: [UInt8]) -> MapSettings {
    maps.first { $0.name == name }?.settings ?? MapSettings()
  }

  /// Where a change of settings goes in `maps`; nil if the table is full, or if the map has changed since it was
  /// proposed.
  ///
  /// In a full table, a new map replaces the oldest entry with default settings. The proposal must not be older than
  /// that entry, so it cannot apply a second time after its own entry was replaced.
  package func position(for entry: MapEntry) -> Int? {
    if let own: Int = maps.firstIndex(where: { $0.name == entry.name }) {
      return maps[own].settings.version == entry.settings.version ? own : nil
    }
    guard permits(.reclaimedNames) else {
      return entry.settings.version == 0 && maps.count < Self.maximumMaps ? maps.count : nil
    }
    guard maps.count >= Self.maximumMaps else { return maps.count }
    return maps.indices.filter { maps[$0].settings.isDefault && maps[$0].settings.version <= entry.settings.version }
      .min { maps[$0].settings.version < maps[$1].settings.version }
  }

  /// Sets a map's settings, at most once for each proposal.
  mutating func set(_ entry: MapEntry) -> Bool {
    guard let position: Int = position(for: entry) else { return false }
    var new = entry
    new.settings.version = max(entry.settings.version, permits(.reclaimedNames) ? maps.highestVersion : 0) + 1
    if position < maps.count { maps[position] = new } else { maps.append(new) }
    requireDurableSettings()
    return true
  }
}

extension [MapEntry] {
  /// The highest version of any map's settings.
  package var highestVersion: UInt64 { reduce(0) { Swift.max($0, $1.settings.version) } }
}

extension BeaconWriter {
  mutating func map(_ entry: MapEntry) {
    u8(UInt8(entry.name.count))
    for byte in entry.name { u8(byte) }
    u16(entry.settings.replicas)
    let flags: UInt8 = (entry.settings.limitsMemory ? 0x80 : 0) | (entry.settings.syncs ? 0x40 : 0)
    u8(entry.settings.mode.rawValue | flags | (entry.settings.isExtended ? 0x20 : 0))
    u64(entry.settings.timeToLive)
    u64(entry.settings.history)
    u64(entry.settings.version)
    if entry.settings.isExtended {
      u8(entry.settings.isLease ? 1 : 0)
      u8(entry.settings.readLevel.rawValue)
      block(entry.settings.cacheControl)
    }
    guard entry.settings.limitsMemory else { return }
    u8(entry.settings.evicts.map { $0 ? 2 : 1 } ?? 0)
    u64(entry.settings.quota)
  }
}

extension BeaconReader {
  mutating func map() throws(BeaconError) -> MapEntry {
    var name: [UInt8] = []
    for _ in 0..<(try count8(atMost: 200)) { name.append(try u8()) }
    var settings = MapSettings()
    settings.replicas = try u16()
    let modeAndFlags = try u8()
    guard let mode = MapSettings.Mode(rawValue: modeAndFlags & 0x1F) else { throw .malformed }
    settings.mode = mode
    settings.syncs = modeAndFlags & 0x40 != 0
    settings.timeToLive = try u64()
    settings.history = try u64()
    settings.version = try u64()
    if modeAndFlags & 0x20 != 0 {
      settings.isLease = try flag()
      guard let level: ReadLevel = ReadLevel(rawValue: try u8()) else { throw .malformed }
      (settings.readLevel, settings.cacheControl) = (level, try block())
      guard settings.isExtended, settings.cacheControl.count <= MapSettings.maximumCacheControl else {
        throw .malformed
      }
    }
    if modeAndFlags & 0x80 != 0 {
      settings.evicts = [nil, false, true][try count8(atMost: 2)]
      settings.quota = try u64()
      guard settings.limitsMemory else { throw .malformed }
    }
    return MapEntry(name: name, settings: settings)
  }
}
