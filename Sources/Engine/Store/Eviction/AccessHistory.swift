/// How a key has been used, measured in laps of the eviction hand. Each field has three bits, and saturates.
struct AccessClass: Equatable {
  /// The largest value of a field.
  static var maximum: Int { 7 }
  /// The number of different values of `index`.
  static var count: Int { 512 }
  /// Laps per unit of `age`.
  static var lapsPerAge: Int { 2 }

  /// Laps in which it was read, plus laps in which it was written; at least 1.
  let uses: Int
  /// Laps since the last of them.
  let idle: Int
  /// The time since the first of them.
  let age: Int

  init(uses: Int, idle: Int, age: Int) {
    (self.uses, self.idle, self.age) = (min(uses, Self.maximum), min(idle, Self.maximum), min(age, Self.maximum))
  }

  init(index: Int) { (uses, idle, age) = (index >> 6 & 7, index >> 3 & 7, index & 7) }

  var index: Int { uses << 6 | idle << 3 | age }
}

/// The `AccessClass` of a partition's keys, including recently evicted ones. Only the eviction hand uses it.
///
/// It is a set-associative table of 16-bit entries: a 7-bit fingerprint and a class. It may lose or confuse keys, which
/// only affects the choice of victims. A trivial handle; the store owns the pages.
struct AccessHistory {
  private static var ways: Int { 4 }
  private static var entriesPerPage: Int { PageAllocator.pageSize / 2 }
  /// Bounds the pause in `age`.
  private static var maximumPages: Int { 4096 }

  var entries = UnsafeMutableBufferPointer<UInt16>(start: nil, count: 0)
  /// Records from this offset on were written after the hand's last visit; 0 before the first one.
  var unseenOffset: UInt64 = 0

  var pages: Int { entries.count / Self.entriesPerPage }

  /// The pages that the table should have. Resizing loses its contents, so the current size is preferred.
  ///
  /// It has 2.5 to 6 entries per key, depending on what is small beside the `bytes` of their records.
  func wantedPages(keys: Int, bytes: Int) -> Int {
    let wanted = min(max(keys * 5 / 2, bytes / 128), keys * 6)
    if entries.count * 5 > wanted * 3 && entries.count < wanted * 3 { return pages }
    return min(Self.maximumPages, wanted / Self.entriesPerPage + 1)
  }

  private func set(_ hash: UInt64) -> UnsafeMutablePointer<UInt16>? {
    entries.baseAddress?.advanced(
      by: Int((hash & 0xFFFF_FFFF) * UInt64(entries.count / Self.ways) / (1 << 32)) * Self.ways)
  }

  private static func fingerprint(_ hash: UInt64) -> UInt16 { UInt16(hash >> 32 & 0x7F) }

  /// Starts a lap: all keys have been idle for one more.
  func beginLap(_ lap: Int, _ model: inout ReuseModel) {
    let aging = lap % AccessClass.lapsPerAge == 0 ? 1 : 0
    for index in entries.indices where entries[index] != 0 {
      let old = AccessClass(index: Int(entries[index]))
      let new = AccessClass(uses: old.uses, idle: old.idle + 1, age: old.age + aging)
      entries[index] += UInt16(new.index - old.index)
      model.countLap(of: new)
    }
  }

  /// The class of a key, if it is known.
  func find(_ hash: UInt64) -> AccessClass? {
    guard let set = set(hash) else { return nil }
    for way in 0..<Self.ways where set[way] >> 9 == Self.fingerprint(hash) && set[way] != 0 {
      return AccessClass(index: Int(set[way]))
    }
    return nil
  }

  /// Sets the class of a key. A new key replaces the least valuable one of its set.
  func update(_ hash: UInt64, to access: AccessClass, _ model: borrowing ReuseModel) {
    guard let set = set(hash) else { return }
    var (chosen, lowest) = (0, Float.infinity)
    for way in 0..<Self.ways {
      if set[way] == 0 || set[way] >> 9 == Self.fingerprint(hash) {
        chosen = way
        break
      }
      let value = model.value(of: AccessClass(index: Int(set[way])))
      if value < lowest { (chosen, lowest) = (way, value) }
    }
    set[chosen] = Self.fingerprint(hash) << 9 | UInt16(access.index)
  }
}
