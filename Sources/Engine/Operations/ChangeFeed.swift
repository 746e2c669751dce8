import Topology
import Wire

/// The changes that this core's partitions had lately, for those who watch maps: numbered, in the order in which they
/// became certain. It notes nothing while nobody watches, and nothing of maps that nobody watches.
struct ChangeFeed {
  /// A record that nobody can take back any more.
  struct Change {
    var map: UInt64
    var record: RecordBookmark
  }

  /// The readers that wait for one prefix of a map, including those that have timed out since the last sweep.
  private struct Group {
    let map: UInt64
    let prefixLength: Int
    var readers: [HeldOperation] = []
  }

  /// A number by chance; another one whenever the core's partitions change, since numbers of before say nothing then.
  private(set) var id: UInt32 = 0
  /// The number of the change that comes next.
  private(set) var next: UInt64 = 0
  private var ring: [Change] = []
  /// By partition of this core: up to which offset its log was looked at.
  var seen: [UInt64] = []
  /// Partitions that may have more, by their index.
  var changed = PartitionSet()
  /// Maps that are watched, by `number(of:)`: the number from which their changes are noted, and until when they were
  /// asked for (monotonic nanoseconds).
  private var maps: [UInt64: (since: UInt64, until: UInt64)] = [:]
  /// Who waits for changes of keys that begin alike, by a hash of map and prefix; and by map, how many do so for
  /// prefixes of each length. So a change finds those whom it concerns, however many wait.
  private var waiting: [UInt64: Group] = [:]
  private var lengths: [UInt64: [(length: Int, readers: Int)]] = [:]
  private var readerCount: Int = 0
  private var readerBytes: Int = 0
  /// When `sweep` is next due (monotonic nanoseconds).
  private var nextSweep: UInt64 = 0
  /// How many maps the last sweep has left, and how many readers have timed out since the last one.
  private var keptMaps: Int = 0
  private var expiredReaders: Int = 0

  /// Changes that are remembered.
  static var capacity: Int { 1 << 15 }
  /// How long a map is followed that nobody asks for, and how often that is checked.
  static var gracePeriod: UInt64 { 60_000_000_000 }
  static var interval: UInt64 { 1_000_000_000 }

  /// Whether anybody watches.
  var isUsed: Bool { id != 0 }
  /// Whether no map is followed, and so no reader waits.
  var isEmpty: Bool { maps.isEmpty }
  /// Bytes of the waiting readers and the followed maps.
  var footprint: Int { readerBytes + maps.count * MemoryLayout<(UInt64, UInt64, UInt64)>.stride }
  /// All that wait.
  var all: [HeldOperation] { waiting.sorted { $0.key < $1.key }.flatMap(\.value.readers) }

  /// What a map is known by.
  static func number(of map: UnsafeRawBufferPointer) -> UInt64 { xxh3(map.baseAddress, count: map.count, seed: 7) }

  /// Begins with logs that were looked at up to here.
  mutating func begin(_ id: UInt32, seen: [UInt64]) {
    self.id = max(1, id)
    self.seen = seen
    next = 0
    changed = PartitionSet()
    if ring.isEmpty {
      ring = [Change](repeating: Change(map: 0, record: RecordBookmark()), count: ChangeFeed.capacity)
    }
  }

  /// Whether all changes of a map from this number on are remembered.
  func remembers(_ map: UInt64, in feed: UInt32, from number: UInt64) -> Bool {
    guard feed == id, let since: UInt64 = maps[map]?.since else { return false }
    return since <= number && number <= next && next - number <= UInt64(ChangeFeed.capacity)
  }

  /// The change of a number that is remembered.
  subscript(number: UInt64) -> Change { ring[Int(number % UInt64(ChangeFeed.capacity))] }

  /// Follows a map until a reader's wait ends (monotonic nanoseconds), and for a grace period after that.
  ///
  /// Sweeps the maps whenever they have doubled, so they stay proportional to those in use.
  mutating func follow(_ map: UInt64, until end: UInt64, now: UInt64) {
    let (since, until): (UInt64, UInt64) = maps[map] ?? (next, 0)
    maps[map] = (since, max(end, until))
    if maps.count >= max(64, 2 * keptMaps) { sweepMaps(now: now) }
  }

  /// Whether changes of a map are noted.
  func follows(_ map: UInt64) -> Bool { maps[map] != nil }

  mutating func note(_ change: Change) {
    ring[Int(next % UInt64(ChangeFeed.capacity))] = change
    next += 1
  }

  private static func number(of map: UInt64, _ prefix: UnsafeRawBufferPointer) -> UInt64 {
    xxh3(prefix.baseAddress, count: prefix.count, seed: map)
  }

  /// Keeps a reader until a key changes that begins like this.
  mutating func wait(_ map: UInt64, _ prefix: UnsafeRawBufferPointer, _ reader: HeldOperation) {
    waiting[ChangeFeed.number(of: map, prefix), default: Group(map: map, prefixLength: prefix.count)].readers
      .append(reader)
    count(map, prefix.count, 1)
    readerBytes += reader.footprint
  }

  private mutating func count(_ map: UInt64, _ length: Int, _ change: Int) {
    readerCount += change
    if let place = lengths[map]?.firstIndex(where: { $0.length == length }) {
      lengths[map]![place].readers += change
    } else {
      lengths[map, default: []].append((length, change))
    }
  }

  /// Removes and returns the readers of a prefix.
  private mutating func take(_ map: UInt64, _ prefix: UnsafeRawBufferPointer) -> [HeldOperation] {
    guard let readers = waiting.removeValue(forKey: ChangeFeed.number(of: map, prefix))?.readers else { return [] }
    count(map, prefix.count, -readers.count)
    for reader in readers { readerBytes -= reader.footprint }
    return readers
  }

  /// The same of all whom a change of this key concerns.
  mutating func take(_ map: UInt64, changed key: UnsafeRawBufferPointer) -> [HeldOperation] {
    guard let lengths = lengths[map] else { return [] }
    var readers: [HeldOperation] = []
    for (length, count) in lengths where count > 0 && length <= key.count {
      let found = take(map, UnsafeRawBufferPointer(rebasing: key[..<length]))
      if readers.isEmpty { readers = found } else { readers += found }
    }
    return readers
  }

  /// Records that a reader has timed out. Such readers are freed once they are half of all.
  mutating func noteExpiry(_ postponed: borrowing PostponedOperations) {
    expiredReaders += 1
    if 2 * expiredReaders >= readerCount { sweepReaders(postponed) }
  }

  /// Frees the remaining timed-out readers and the unused maps, if that is due.
  mutating func sweep(now: UInt64, _ postponed: borrowing PostponedOperations) {
    guard now >= nextSweep else { return }
    sweepReaders(postponed)
    sweepMaps(now: now)
    // The interval grows with the entries, so that an idle node pays little for them.
    nextSweep = now + min(UInt64((keptMaps + readerCount) / 16) * ChangeFeed.interval, ChangeFeed.gracePeriod)
  }

  /// Drops the maps that nobody has asked for recently.
  ///
  /// A map with a waiting reader stays even if a pause has used up its grace period, because that reader's position
  /// advances when it times out.
  private mutating func sweepMaps(now: UInt64) {
    dropUnusedLengths()
    let followed: Int = maps.count
    maps = maps.filter { now < $0.value.until + ChangeFeed.gracePeriod || lengths[$0.key] != nil }
    keptMaps = maps.count
    // Consuming a sequence number invalidates the positions of a dropped map, even if it is followed again.
    if keptMaps < followed { note(Change(map: 0, record: RecordBookmark())) }
  }

  /// Frees the readers that have timed out.
  private mutating func sweepReaders(_ postponed: borrowing PostponedOperations) {
    for (number, group) in exchange(&waiting, with: [:]) {
      var kept: Group = Group(map: group.map, prefixLength: group.prefixLength)
      for reader in group.readers {
        if postponed.find(reader.token) != nil {
          kept.readers.append(reader)
        } else {
          readerBytes -= reader.footprint
          reader.deallocate()
        }
      }
      count(group.map, group.prefixLength, kept.readers.count - group.readers.count)
      if !kept.readers.isEmpty { waiting[number] = kept }
    }
    expiredReaders = 0
    dropUnusedLengths()
  }

  private mutating func dropUnusedLengths() {
    lengths = lengths.compactMapValues { all in
      let used = all.filter { $0.readers > 0 }
      return used.isEmpty ? nil : used
    }
  }
}
