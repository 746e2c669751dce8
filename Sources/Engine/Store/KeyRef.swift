import Wire

/// A key to look up: where its map's name and its own bytes lie, and their hash. A view, good while the bytes stay.
package struct KeyRef {
  /// The map's name; need not be valid where `mapCount` is 0.
  package let map: UnsafeRawPointer
  /// The key's bytes.
  package let key: UnsafeRawPointer
  /// Bytes of the map's name: 0 for the map `default`, at most 255.
  package let mapCount: Int
  /// Bytes of the key, at most 65535.
  package let keyCount: Int
  package let hash: UInt64

  /// A key whose hash the caller has; `map` is ignored when `mapCount` is 0, the map "default".
  @inline(__always)
  package init(map: UnsafeRawPointer, mapCount: Int, key: UnsafeRawPointer, keyCount: Int, hash: UInt64) {
    self.map = map
    self.mapCount = mapCount
    self.key = key
    self.keyCount = keyCount
    self.hash = hash
  }

  /// A key of the map "default".
  @inline(__always)
  package init(_ key: UnsafeRawBufferPointer) {
    let start = key.baseAddress ?? UnsafeRawPointer(bitPattern: 8)!
    self.init(
      map: start, mapCount: 0, key: start, keyCount: key.count, hash: keyHash(start, count: key.count, mapCount: 0))
  }

  /// A key of a map whose name may lie elsewhere than the key; both together at most 64 KiB + 255 bytes. The two are
  /// hashed as one run of bytes, which costs a copy unless the map is "default" or its name immediately precedes the
  /// key.
  package init(map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer) {
    guard map.count > 0, let name = map.baseAddress else {
      self.init(key)
      return
    }
    let count = map.count + key.count
    let start = key.baseAddress ?? name + map.count
    let hash: UInt64
    if name + map.count == start {
      hash = keyHash(name, count: count, mapCount: map.count)
    } else {
      hash = withUnsafeTemporaryAllocation(byteCount: count, alignment: 8) { both in
        both.baseAddress!.copyMemory(from: name, byteCount: map.count)
        (both.baseAddress! + map.count).copyMemory(from: start, byteCount: key.count)
        return keyHash(both.baseAddress!, count: count, mapCount: map.count)
      }
    }
    self.init(map: name, mapCount: map.count, key: start, keyCount: key.count, hash: hash)
  }

  /// The key of a record, pointing into it.
  @inline(__always)
  init(_ record: RecordView, hash: UInt64) {
    let start = record.base + record.prefixCount
    self.init(
      map: start, mapCount: record.mapCount, key: start + record.mapCount, keyCount: record.keyCount, hash: hash)
  }
}

extension KeyRef {
  /// In front of a cache's name in keys and records: its values are apart from what the same map has, or had, as one
  /// that is replicated. No name that a client writes begins with it.
  package static var cacheMark: UInt8 { RecordLayout.cacheMark }

  /// Names in records that no client can write, as `cacheMark`: of the settings of logs, and of the results of appends
  /// with an idempotency key.
  static var logMark: StaticString { "\u{02}" }
  static var appendMark: StaticString { "\u{03}" }

  /// Whether a name in a key is one of these two, or belongs to consumer groups.
  static func isInternal(_ name: UnsafeRawBufferPointer) -> Bool {
    name.first == RecordLayout.logMark || name.first == RecordLayout.appendMark || name.first == RecordLayout.groupMark
      || name.first == RecordLayout.groupPartMark
  }

  /// The map in which deleting an absent key leaves a tombstone: see `RetryFence` and `appendEpochMarker`.
  private static var fenceMap: StaticString { "kvd.fences" }

  /// A key of that map.
  package static func fence(_ name: UnsafeRawBufferPointer) -> KeyRef {
    KeyRef(map: UnsafeRawBufferPointer(start: fenceMap.utf8Start, count: fenceMap.utf8CodeUnitCount), key: name)
  }

  var isFence: Bool { UnsafeRawBufferPointer(start: map, count: mapCount).equals(Self.fenceMap) }

  /// In front of the name of a map whose keys are all in one partition, which the hash of such a key heeds.
  package static var atomicMark: UInt8 { RecordLayout.atomicMark }

  /// Whether a name in a key has the mark of its map's mode in front.
  static func isMarked(_ name: UnsafeRawBufferPointer) -> Bool {
    name.count > 0 && (name[0] == cacheMark || name[0] == atomicMark)
  }

  /// A map's name without the mark of its mode.
  package static func unmarked(_ name: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    isMarked(name) ? UnsafeRawBufferPointer(rebasing: name[1...]) : name
  }

  /// Whether a name in a key is that of a cache.
  @inline(__always)
  static func isCache(_ name: UnsafeRawBufferPointer) -> Bool { name.count > 0 && name[0] == cacheMark }

  /// Whether a name in a key is that of a map whose keys are all in one partition.
  static func isAtomic(_ name: UnsafeRawBufferPointer) -> Bool { name.count > 0 && name[0] == atomicMark }
}
