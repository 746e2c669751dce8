/// How a key has been used, measured in laps of the eviction hand.
struct AccessClass: Equatable {
  static var maximumUses: Int { 7 }
  static var maximumIdle: Int { 15 }
  /// The number of different values of `index`.
  static var count: Int { 128 }

  /// Laps in which it was read, plus laps in which it was written; at least 1.
  let uses: Int
  /// Laps since the last of them.
  let idle: Int

  init(uses: Int, idle: Int) { (self.uses, self.idle) = (min(uses, Self.maximumUses), min(idle, Self.maximumIdle)) }
  init(index: Int) { (uses, idle) = (index >> 4 & 7, index & 15) }

  var index: Int { uses << 4 | idle }
}

/// The `AccessClass` of a partition's keys, including recently evicted ones. Only the eviction hand uses it.
///
/// It is a set-associative table of 16-bit entries: a 9-bit fingerprint and a class. It may lose or confuse keys, which
/// only affects the choice of victims. A trivial handle; the store owns the pages.
struct AccessHistory {
  private static var ways: Int { 8 }
  private static var entriesPerPage: Int { PageAllocator.pageSize / 2 }
  /// Bounds the pause in `age`.
  private static var maximumPages: Int { 4096 }

  var entries = UnsafeMutableBufferPointer<UInt16>(start: nil, count: 0)
  /// Records from this offset on were written after the hand's last visit; 0 before the first one.
  var unseenOffset: UInt64 = 0

  var pages: Int { entries.count / Self.entriesPerPage }

  /// The pages that the table should have. Resizing loses its contents, so the current size is preferred.
  func wantedPages(keys: Int) -> Int {
    if entries.count * 2 > keys * 3 && entries.count < keys * 8 { return pages }
    return min(Self.maximumPages, keys * 5 / 2 / Self.entriesPerPage + 1)
  }

  private func set(_ hash: UInt64) -> UnsafeMutablePointer<UInt16>? {
    entries.baseAddress?.advanced(
      by: Int((hash & 0xFFFF_FFFF) * UInt64(entries.count / Self.ways) / (1 << 32)) * Self.ways)
  }

  private static func fingerprint(_ hash: UInt64) -> UInt16 { UInt16(hash >> 32 & 0x1FF) }

  /// Starts a lap: all keys have been idle for one more.
  func age(_ model: inout ReuseModel) {
    var index = 0
    while index < entries.count {
      if entries[index] != 0, case let old = AccessClass(index: Int(entries[index])), old.idle < AccessClass.maximumIdle
      {
        entries[index] += 1
        model.countLap(of: old)
      }
      index += 1
    }
  }

  /// The class of a key, if it is known.
  func find(_ hash: UInt64) -> AccessClass? {
    guard let set = set(hash) else { return nil }
    for way in 0..<Self.ways where set[way] >> 7 == Self.fingerprint(hash) && set[way] != 0 {
      return AccessClass(index: Int(set[way]))
    }
    return nil
  }

  /// Sets the class of a key. A new key replaces the least valuable one of its set.
  func update(_ hash: UInt64, to access: AccessClass, _ model: borrowing ReuseModel) {
    guard let set = set(hash) else { return }
    var (chosen, lowest) = (0, Float.infinity)
    for way in 0..<Self.ways {
      if set[way] == 0 || set[way] >> 7 == Self.fingerprint(hash) {
        chosen = way
        break
      }
      let value = model.value(of: AccessClass(index: Int(set[way])))
      if value < lowest { (chosen, lowest) = (way, value) }
    }
    set[chosen] = Self.fingerprint(hash) << 7 | UInt16(access.index)
  }
}
