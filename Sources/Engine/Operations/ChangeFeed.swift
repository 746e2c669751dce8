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

  /// A number by chance; another one whenever the core's partitions change, since numbers of before say nothing then.
  private(set) var id: UInt32 = 0
  /// The number of the change that comes next.
  private(set) var next: UInt64 = 0
  private var ring: [Change] = []
  /// By partition of this core: up to which offset its log was looked at.
  var seen: [UInt64] = []
  /// Partitions that may have more, by their index.
  var changed = PartitionSet()
  /// Maps that are watched, by `number(of:)`, and until when they were asked for (monotonic nanoseconds).
  private var maps: [UInt64: UInt64] = [:]
  /// Who waits for changes of keys that begin alike, by a hash of map and prefix; and by map, how many do so for
  /// prefixes of each length. So a change finds those whom it concerns, however many wait.
  private var waiting: [UInt64: [HeldOperation]] = [:]
  private var lengths: [UInt64: [(length: Int, readers: Int)]] = [:]
  /// When `forget` next visits all maps (monotonic nanoseconds).
  private var nextSweep: UInt64 = 0

  /// Changes that are remembered.
  static var capacity: Int { 1 << 15 }
  /// How long a map is followed that nobody asks for, and how often that is checked.
  static var patience: UInt64 { 60_000_000_000 }
  static var interval: UInt64 { 1_000_000_000 }

  /// Whether anybody watches.
  var isUsed: Bool { id != 0 }
  /// All that wait.
  var all: [HeldOperation] { waiting.sorted { $0.key < $1.key }.flatMap(\.value) }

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

  /// Whether all changes from this number on are remembered.
  func remembers(_ feed: UInt32, from number: UInt64) -> Bool {
    feed == id && number <= next && next - number <= UInt64(ChangeFeed.capacity)
  }

  /// The change of a number that is remembered.
  subscript(number: UInt64) -> Change { ring[Int(number % UInt64(ChangeFeed.capacity))] }

  /// Follows a map until a reader's wait ends (monotonic nanoseconds), and for a grace period after that.
  mutating func follow(_ map: UInt64, until end: UInt64) { maps[map] = max(end, maps[map] ?? 0) }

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
    waiting[ChangeFeed.number(of: map, prefix), default: []].append(reader)
    count(map, prefix.count, 1)
  }

  private mutating func count(_ map: UInt64, _ length: Int, _ change: Int) {
    if let place = lengths[map]?.firstIndex(where: { $0.length == length }) {
      lengths[map]![place].readers += change
    } else {
      lengths[map, default: []].append((length, change))
    }
  }

  /// How many wait for a prefix.
  func readerCount(of map: UInt64, _ prefix: UnsafeRawBufferPointer) -> Int {
    waiting[ChangeFeed.number(of: map, prefix)]?.count ?? 0
  }

  /// Those, which wait no longer.
  mutating func take(_ map: UInt64, _ prefix: UnsafeRawBufferPointer) -> [HeldOperation] {
    guard let readers = waiting.removeValue(forKey: ChangeFeed.number(of: map, prefix)) else { return [] }
    count(map, prefix.count, -readers.count)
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

  /// Ends it where nobody has asked for long; gives back what is left of readers.
  mutating func forget(now: UInt64) -> [HeldOperation] {
    guard now >= nextSweep else { return [] }
    // The interval grows with the maps, so that an idle node does not pay for them.
    nextSweep = now + UInt64(maps.count / 16) * ChangeFeed.interval
    maps = maps.filter { now < $0.value + ChangeFeed.patience }
    lengths = lengths.compactMapValues { all in
      let used = all.filter { $0.readers > 0 }
      return used.isEmpty ? nil : used
    }
    guard maps.isEmpty else { return [] }
    defer { self = ChangeFeed() }
    return all
  }
}
