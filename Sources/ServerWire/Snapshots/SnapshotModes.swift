import Wire

/// The modes of a snapshot's maps. A map that has changed its mode may still store values of the former one, which no
/// client could see.
package struct SnapshotModes: Sendable {
  /// By the hash of a map's name: the byte in front of that name in records of its mode, or 0 for none.
  private var marks: [UInt64: UInt8] = [:]

  /// The bytes that mark the names of maps in the modes `cache` and `atomic`.
  private static var cacheMark: UInt8 { 1 }
  private static var atomicMark: UInt8 { 4 }

  /// The entries in a full table of map settings.
  package static var maximumMaps: Int { 1024 }

  package init() {}

  /// Takes the settings of a map, in JSON.
  package mutating func note(map name: UnsafeRawBufferPointer, settings: UnsafeRawBufferPointer) {
    let mode = JSONValue.string("mode", in: settings)
    marks[Self.hash(name)] = mode == "cache" ? Self.cacheMark : mode == "atomic" ? Self.atomicMark : 0
  }

  /// Whether a record belongs to its map's mode, as far as the snapshot names one.
  ///
  /// A full table drops entries with default settings, so a map that it lacks is `replicated`. Fewer entries may be
  /// only some, as in the requests of a restore.
  package func shows(_ record: RecordView) -> Bool {
    guard !marks.isEmpty, let first = record.map.first else { return true }
    let mark = first == Self.cacheMark || first == Self.atomicMark ? first : 0
    let name = UnsafeRawBufferPointer(rebasing: record.map.dropFirst(mark == 0 ? 0 : 1))
    return marks[Self.hash(name)].map { $0 == mark } ?? (mark == 0 || marks.count < Self.maximumMaps)
  }

  private static func hash(_ name: UnsafeRawBufferPointer) -> UInt64 {
    xxh3(name.baseAddress, count: name.count, seed: 0)
  }
}
