import Basics
import Topology
import Wire

/// The settings of the maps that have any; a short list, looked through from the front. Every core has the same, from
/// the topology.
package struct MapTable: ~Copyable {
  /// The maps that have settings.
  package private(set) var entries: [MapEntry] = []
  /// Whether any of them is a cache.
  private(set) var hasCaches = false
  /// Whether any has a mode of its own.
  package private(set) var hasModes = false
  /// The names of all entries behind the mark, in their order: memory that stays where it is while the entries do.
  private var marked: [UnsafeMutableRawBufferPointer] = []
  /// Those of them under which keys are stored.
  private var movedNames: Set<[UInt8]> = []
  /// The partitions that have a map in mode `atomic`.
  private(set) var atomicPartitions = PartitionSet()

  deinit { for name in marked { name.deallocate() } }

  @inline(__always) var isEmpty: Bool { entries.isEmpty }

  /// The settings of a map, defaults when it has none. The map "default" has the empty name; others may have the mark
  /// of their mode.
  package func settings(of name: UnsafeRawBufferPointer) -> MapSettings {
    let name = KeyRef.unmarked(name)
    for entry in entries where entry.name.count == name.count && entry.name.elementsEqual(name) {
      return entry.settings
    }
    return MapSettings()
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
    for name in marked { name.deallocate() }
    marked = entries.map { entry in
      let name = UnsafeMutableRawBufferPointer.allocate(byteCount: entry.name.count + 1, alignment: 1)
      name[0] = entry.settings.mode == .atomic ? KeyRef.atomicMark : KeyRef.cacheMark
      UnsafeMutableRawBufferPointer(rebasing: name[1...]).copyBytes(from: entry.name)
      return name
    }
    hasCaches = entries.contains { $0.settings.mode == .cache }
    hasModes = entries.contains { $0.settings.mode != .replicated }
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

  /// The name under which a map's keys are: with the mark of its mode, if that has one. Good until the entries change.
  package func marked(_ name: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    for (index, entry) in entries.enumerated()
    where (entry.settings.mode == .cache || entry.settings.mode == .atomic) && entry.name.count == name.count
      && entry.name.elementsEqual(name)
    {
      return UnsafeRawBufferPointer(marked[index])
    }
    return name
  }

  /// Whether workers check the writes of this map.
  func checks(_ name: UnsafeRawBufferPointer) -> Bool { hasModes && settings(of: name).mode == .checked }

  /// Whether settings for this map find room.
  package func hasRoom(for name: UnsafeRawBufferPointer) -> Bool {
    entries.count < Topology.maximumMaps || entries.contains { $0.name.elementsEqual(name) }
  }

  /// Sets a map's settings in a core that has no cluster, unless it has newer ones. Returns as `replace` does.
  @discardableResult
  mutating func set(_ name: UnsafeRawBufferPointer, _ settings: MapSettings) -> Bool {
    guard settings.version > self.settings(of: name).version else { return false }
    if let index = entries.firstIndex(where: { $0.name.elementsEqual(name) }) {
      entries[index].settings = settings
    } else {
      entries.append(MapEntry(name: [UInt8](name), settings: settings))
    }
    return mark()
  }

  /// The version of settings that core `core` sets now, where there is no cluster: a Lamport clock (1978) with the
  /// core, so that of two settings that cross between cores the higher one wins on all of them.
  package func nextVersion(on core: Int) -> UInt64 {
    let highest = entries.reduce(0) { max($0, $1.settings.version) }
    return (highest >> 16 &+ 1) << 16 | UInt64(core)
  }
}

extension KeyRef {
  /// Whether it is one of a map whose values are on their owner alone.
  @inline(__always) var isCached: Bool { mapCount > 0 && map.load(as: UInt8.self) == KeyRef.cacheMark }
}

extension MapTable {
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
