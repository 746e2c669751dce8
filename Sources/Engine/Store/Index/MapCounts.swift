import Basics
import Wire

/// The number of keys that each named map has in each of a store's partitions, so that maps are listed without reading
/// any keys.
///
/// At most `Limits.countedMaps` maps are tracked at a time; the keys of further maps are only counted together. A count
/// is never too high, and it is exact in a partition without such untracked keys.
struct MapCounts: ~Copyable {
  /// A tracked map. It has at least one key, or a policy.
  struct Entry {
    fileprivate var next: UnsafeMutablePointer<Entry>?
    fileprivate var number: UInt64 = 0
    fileprivate var total = 0
    fileprivate var nameCount = 0
    fileprivate var nameCapacity = 24
    fileprivate var nameBuffer = UnsafeMutableRawPointer.allocate(byteCount: 24, alignment: 8)
    var usage: MapUsage

    fileprivate var isUnused: Bool { total == 0 && usage.policy == MapPolicy() }

    /// The name as it is stored, with the mark of the map's mode.
    var name: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: nameBuffer, count: nameCount) }
  }

  private typealias Chain = UnsafeMutablePointer<Entry>?

  private static var bucketCount: Int { 1024 }

  private let partitionTotal: Int
  private let capacity: Int
  private let buckets: UnsafeMutablePointer<Chain>
  /// Entries without keys. They are reused, so a map that is emptied and refilled allocates nothing.
  private var spare: Chain = nil
  private var allocated = 0
  /// Keys that no entry counts, by partition index.
  private let untracked: UnsafeMutablePointer<Int>
  private let defaultUsage = UnsafeMutablePointer<MapUsage>.allocate(capacity: 1)
  private let tallyBytes = UnsafeMutablePointer<Int>.allocate(capacity: 1)

  /// Bytes of the heap that the counts take.
  var footprint: Int { tallyBytes.pointee + allocated * MemoryLayout<Entry>.stride }

  init(partitions: Int, capacity: Int = Limits.countedMaps) {
    partitionTotal = partitions
    self.capacity = capacity
    buckets = .allocate(capacity: Self.bucketCount)
    buckets.initialize(repeating: nil, count: Self.bucketCount)
    untracked = .allocate(capacity: partitions)
    untracked.initialize(repeating: 0, count: partitions)
    tallyBytes.initialize(to: 0)
    defaultUsage.initialize(to: MapUsage(PartitionTallies(partitions: partitions, footprint: tallyBytes)))
  }

  deinit {
    func free(_ first: Chain) {
      var next = first
      while let entry = next {
        next = entry.pointee.next
        entry.pointee.nameBuffer.deallocate()
        entry.pointee.usage.tallies.deallocate()
        entry.deallocate()
      }
    }
    for bucket in 0..<Self.bucketCount { free(buckets[bucket]) }
    free(spare)
    buckets.deallocate()
    untracked.deallocate()
    defaultUsage.pointee.tallies.deallocate()
    defaultUsage.deallocate()
    tallyBytes.deallocate()
  }

  /// The pointer that leads to a map's entry, or the nil at the end of its bucket.
  @inline(__always)
  private func link(to name: UnsafeRawBufferPointer, _ number: UInt64) -> UnsafeMutablePointer<Chain> {
    var link = buckets + Int(truncatingIfNeeded: number &>> 32) & (Self.bucketCount - 1)
    while let entry = link.pointee {
      if entry.pointee.number == number, entry.pointee.nameCount == name.count,
        bytesEqual(entry.pointee.nameBuffer, name.baseAddress!, name.count)
      {
        break
      }
      link = entry.pointer(to: \.next)!
    }
    return link
  }

  /// Counts a new key. `number` is the name's `MapIndex.number`.
  mutating func add(_ name: UnsafeRawBufferPointer, number: UInt64, partition: Int) {
    let link = link(to: name, number)
    if link.pointee == nil { link.pointee = makeEntry(name, number) }
    guard let entry = link.pointee else {
      untracked[partition] += 1
      return
    }
    entry.pointee.usage.tallies[partition].keys += 1
    entry.pointee.total += 1
  }

  /// Counts a removed key.
  mutating func remove(_ name: UnsafeRawBufferPointer, partition: Int) {
    let link = link(to: name, MapIndex.number(name.baseAddress!, name.count))
    guard let entry = link.pointee, entry.pointee.usage.tallies[partition].keys > 0 else {
      untracked[partition] -= 1
      return
    }
    entry.pointee.usage.tallies[partition].keys -= 1
    entry.pointee.total -= 1
    if entry.pointee.isUnused { retire(link) }
  }

  /// The usage of a map, by its stored name; nil if it isn't tracked. Valid while the map has keys or a policy.
  @inline(__always)
  func usage(of name: UnsafeRawBufferPointer) -> UnsafeMutablePointer<MapUsage>? {
    guard !name.isEmpty else { return defaultUsage }
    guard let entry = link(to: name, MapIndex.number(name.baseAddress!, name.count)).pointee else { return nil }
    return (UnsafeMutableRawPointer(entry) + MemoryLayout<Entry>.offset(of: \.usage)!).assumingMemoryBound(
      to: MapUsage.self)
  }

  /// Sets a map's policy. A map that has one is tracked even beyond the capacity.
  mutating func setPolicy(_ policy: MapPolicy, of name: UnsafeRawBufferPointer) {
    guard !name.isEmpty else {
      defaultUsage.pointee.policy = policy
      return
    }
    let number = MapIndex.number(name.baseAddress!, name.count)
    let link = link(to: name, number)
    if link.pointee == nil { link.pointee = makeEntry(name, number, isRequired: true) }
    link.pointee!.pointee.usage.policy = policy
    if link.pointee!.pointee.isUnused { retire(link) }
  }

  /// Forgets all keys of a partition.
  mutating func clear(partition: Int) {
    untracked[partition] = 0
    for bucket in 0..<Self.bucketCount {
      var link = buckets + bucket
      while let entry = link.pointee {
        entry.pointee.total -= Int(entry.pointee.usage.tallies[partition].keys)
        entry.pointee.usage.tallies[partition].keys = 0
        entry.pointee.usage.add(-.max, partition: partition, isOwned: false)
        if entry.pointee.isUnused { retire(link) } else { link = entry.pointer(to: \.next)! }
      }
    }
  }

  @inline(never)
  private mutating func makeEntry(_ name: UnsafeRawBufferPointer, _ number: UInt64, isRequired: Bool = false) -> Chain {
    if spare == nil, allocated < capacity || isRequired {
      let entry = UnsafeMutablePointer<Entry>.allocate(capacity: 1)
      entry.initialize(to: Entry(usage: MapUsage(PartitionTallies(partitions: partitionTotal, footprint: tallyBytes))))
      spare = entry
      allocated += 1
    }
    guard let entry = spare else { return nil }
    spare = entry.pointee.next
    (entry.pointee.next, entry.pointee.number, entry.pointee.nameCount) = (nil, number, name.count)
    if name.count > entry.pointee.nameCapacity {
      entry.pointee.nameBuffer.deallocate()
      entry.pointee.nameBuffer = .allocate(byteCount: name.count, alignment: 8)
      entry.pointee.nameCapacity = name.count
    }
    entry.pointee.nameBuffer.copyMemory(from: name.baseAddress!, byteCount: name.count)
    return entry
  }

  private mutating func retire(_ link: UnsafeMutablePointer<Chain>) {
    let entry = link.pointee!
    entry.pointee.usage.evictions = 0
    if entry.pointee.usage.bytes > 0 {
      for partition in 0..<partitionTotal { entry.pointee.usage.add(-.max, partition: partition, isOwned: false) }
    }
    link.pointee = entry.pointee.next
    entry.pointee.next = spare
    spare = entry
  }

  /// Whether some keys may ever have gone uncounted.
  var hasOverflowed: Bool { allocated >= capacity }

  /// All tracked maps, in no particular order; valid until the store changes.
  var entries: [Entry] {
    var all: [Entry] = []
    for bucket in 0..<Self.bucketCount {
      var next = buckets[bucket]
      while let entry = next {
        all.append(entry.pointee)
        next = entry.pointee.next
      }
    }
    return all
  }

  /// The keys counted for a map in a partition.
  func keys(of name: UnsafeRawBufferPointer, partition: Int) -> Int {
    usage(of: name).map { Int($0.pointee.tallies[partition].keys) } ?? 0
  }

  /// The keys of a partition that aren't counted for any map.
  func untrackedKeys(partition: Int) -> Int { untracked[partition] }
}
