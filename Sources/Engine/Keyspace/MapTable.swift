import Basics
import Topology
import Wire

/// The settings of the maps that have any. Every core has the same, from the topology.
package struct MapTable: ~Copyable {
  private let anchor = Anchor()
  /// The maps that have settings.
  package private(set) var entries: [MapEntry] = []
  /// Positions in `entries` by the hash of their names, with linear probing. At least half of the slots are free (-1).
  private var slots: [Int32] = [-1]
  /// Whether any of them is a cache.
  private(set) var hasCaches = false
  /// Whether any has a mode of its own.
  package private(set) var hasModes = false
  /// Whether any has the setting `read` or `cache-control`.
  package private(set) var affectsReads: Bool = false
  /// Whether any has the setting `sync`, or `syncsAllMaps` holds.
  private(set) var hasSyncedMaps = false
  /// Whether all maps are treated as if they had that setting.
  private(set) var syncsAllMaps = false
  /// Whether every map behaves as it does by default.
  private(set) var isEmpty = true
  /// The names of all entries behind the mark, in their order: memory that stays where it is while the entries do.
  private var marked: [UnsafeMutableRawBufferPointer] = []
  /// Those of them under which keys are stored.
  private var movedNames: Set<[UInt8]> = []
  /// Whether the entries have changed since `applyPolicies`.
  private var hasNewPolicies = false
  /// The partitions that have a map in mode `atomic`.
  package private(set) var atomicPartitions = PartitionSet()

  deinit { for name in marked { name.deallocate() } }

  /// The settings of a map, defaults when it has none. The map "default" has the empty name; others may have the mark
  /// of their mode.
  package func settings(of name: UnsafeRawBufferPointer) -> MapSettings {
    position(of: KeyRef.unmarked(name)).map { entries[$0].settings } ?? MapSettings()
  }

  private func position(of name: UnsafeRawBufferPointer) -> Int? {
    let position = Int(slots[slot(of: name)])
    return position < 0 ? nil : position
  }

  /// The slot that has a name, or the free one where it belongs.
  private func slot(of name: UnsafeRawBufferPointer) -> Int {
    let mask = slots.count - 1
    var slot = name.isEmpty ? 0 : Int(truncatingIfNeeded: KeyRef(name).hash) & mask
    while slots[slot] >= 0 {
      let known = marked[Int(slots[slot])]
      if known.count - 1 == name.count,
        name.isEmpty || bytesEqual(known.baseAddress! + 1, name.baseAddress!, name.count)
      {
        break
      }
      slot = (slot + 1) & mask
    }
    return slot
  }

  /// Whether the writes of a key are replicated as in a map without settings.
  @inline(__always)
  func replicatesByDefault(_ key: KeyRef) -> Bool { isEmpty || hasDefaultReplication(key) }

  private func hasDefaultReplication(_ key: KeyRef) -> Bool {
    let settings = settings(of: UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
    return settings.mode == .replicated && settings.replicas == 0
  }

  /// When a value written now to this key's map expires; 0 for never.
  func expiry(of key: KeyRef, now: UInt64) -> UInt64 {
    let settings = settings(of: UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
    return settings.timeToLive == 0 ? 0 : now &+ settings.timeToLive
  }

  /// Takes what the topology has. Returns whether a map's keys are now stored under another name.
  mutating func replace(with entries: [MapEntry]) -> Bool {
    guard entries != self.entries else { return false }
    self.entries = entries
    return mark()
  }

  private mutating func mark() -> Bool {
    hasNewPolicies = true
    for name in marked { name.deallocate() }
    marked = entries.map { entry in
      let name = UnsafeMutableRawBufferPointer.allocate(byteCount: entry.name.count + 1, alignment: 1)
      name[0] = entry.settings.mode == .atomic ? KeyRef.atomicMark : KeyRef.cacheMark
      UnsafeMutableRawBufferPointer(rebasing: name[1...]).copyBytes(from: entry.name)
      return name
    }
    slots = [Int32](repeating: -1, count: 2 << (Int.bitWidth - entries.count.leadingZeroBitCount))
    for (position, name) in marked.enumerated() {
      let slot = slot(of: UnsafeRawBufferPointer(rebasing: name[1...]))
      slots[slot] = Int32(position)
    }
    hasCaches = entries.contains { $0.settings.mode == .cache }
    hasModes = entries.contains { $0.settings.mode != .replicated }
    affectsReads = entries.contains(where: \.settings.affectsReads)
    setSyncsAllMaps(syncsAllMaps)
    atomicPartitions = PartitionSet()
    for (entry, name) in zip(entries, marked) where entry.settings.mode == .atomic {
      let name = UnsafeRawBufferPointer(name)
      atomicPartitions.insert(Int(KeyRef(map: name, key: name).partition.rawValue))
    }
    let before = movedNames
    movedNames = []
    for (entry, name) in zip(entries, marked) where entry.settings.mode == .atomic || entry.settings.mode == .cache {
      movedNames.insert([UInt8](name))
    }
    return movedNames != before
  }

  mutating func setSyncsAllMaps(_ isOn: Bool) {
    syncsAllMaps = isOn
    (hasSyncedMaps, isEmpty) = (isOn || entries.contains { $0.settings.syncs }, !isOn && entries.isEmpty)
  }

  /// The name under which a map's keys are: with the mark of its mode, if that has one. Good until the entries change.
  package func marked(_ name: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    guard hasModes, let position = position(of: name) else { return name }
    let mode = entries[position].settings.mode
    return mode == .cache || mode == .atomic ? UnsafeRawBufferPointer(marked[position]) : name
  }

  /// Whether a key has the mark of a mode that its map no longer has, or lacks the current one.
  func hides(_ key: KeyRef) -> Bool {
    let name: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: key.map, count: key.mapCount)
    return !marked(KeyRef.unmarked(name)).elementsEqual(name)
  }

  /// Gives a store the settings that it enforces, if they have changed.
  mutating func applyPolicies(to store: inout Store) {
    guard exchange(&hasNewPolicies, with: false) else { return }
    var policies: [(name: [UInt8], policy: MapPolicy)] = []
    for entry in entries where entry.settings.limitsMemory {
      let policy = MapPolicy(evicts: entry.settings.evicts, quota: Int(min(entry.settings.quota, 1 << 50)))
      policies.append((entry.name.withUnsafeBytes { [UInt8](marked($0)) }, policy))
    }
    store.setPolicies(policies)
    store.leases.removeMaps()
    for entry in entries where entry.settings.isLease {
      entry.name.withUnsafeBytes { store.leases.add(map: marked($0), timeToLive: entry.settings.timeToLive) }
    }
  }

  /// Whether workers check the writes of this map.
  func checks(_ name: UnsafeRawBufferPointer) -> Bool { hasModes && settings(of: name).mode == .checked }

  /// Whether settings for this map find room.
  package func hasRoom(for name: UnsafeRawBufferPointer) -> Bool {
    entries.count < Topology.maximumMaps || position(of: name) != nil
  }

  /// Sets a map's settings in a core that has no cluster, unless it has newer ones. Returns as `replace` does.
  @discardableResult
  mutating func set(_ name: UnsafeRawBufferPointer, _ settings: MapSettings) -> Bool {
    guard settings.version > self.settings(of: name).version else { return false }
    if let index = position(of: name) {
      entries[index].settings = settings
    } else {
      entries.append(MapEntry(name: [UInt8](name), settings: settings))
    }
    return mark()
  }

  /// The version of settings that core `core` sets now, where there is no cluster: a Lamport clock (1978) with the
  /// core, so that of two settings that cross between cores the higher one wins on all of them.
  package func nextVersion(on core: Int) -> UInt64 {
    (entries.highestVersion >> 16 &+ 1) << 16 | UInt64(core)
  }
}

extension KeyRef {
  /// Whether it is one of a map whose values are on their owner alone.
  @inline(__always) var isCached: Bool { mapCount > 0 && map.load(as: UInt8.self) == KeyRef.cacheMark }
}

extension MapTable {
  /// The level at which a client's read of a map is served.
  package func readLevel(of map: UnsafeRawBufferPointer, requested: ReadLevel) -> ReadLevel {
    guard affectsReads, case let lowest = settings(of: map).readLevel, lowest.rawValue > requested.rawValue else {
      return requested
    }
    return lowest
  }

  /// Applies that to a read of one key.
  @inline(never)
  package func raiseReadLevel(of operation: UnsafeMutablePointer<Operation>) {
    let key: KeyRef = operation.pointee.key
    let level: ReadLevel = readLevel(
      of: UnsafeRawBufferPointer(start: key.map, count: key.mapCount),
      requested: operation.pointee.hasOptions ? operation.pointee.options.readLevel : .local)
    guard operation.pointee.kind.readsOneKey, level != .local, !operation.pointee.isRelayed else { return }
    operation.pointee.readAtOwner()
    operation.pointee.options.readLevel = level
  }

  /// Marks a write as one that a worker must check, if its map is in mode `checked`.
  package func noteCheck(_ map: UnsafeRawBufferPointer, _ operation: UnsafeMutablePointer<Operation>) {
    guard operation.pointee.kind.isCheckable, checks(map) else { return }
    if !operation.pointee.hasOptions { operation.pointee.options = OperationOptions() }
    operation.pointee.hasOptions = true
    operation.pointee.options.isChecked = true
  }
}

extension Problem {
  /// A value that comes in parts lies under its key from the first one on, and a cache's keys are apart.
  static var mapChanged: Problem {
    Problem(.unavailable, "Not applied: the map's mode was changed while the value was being received. Send it again.")
  }
}
