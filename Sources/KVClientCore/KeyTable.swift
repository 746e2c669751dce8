/// Values by keys of bytes, in less memory than a dictionary of strings takes.
///
/// A dictionary allocates for each key of more than 15 bytes, and its empty buckets have room for a key and a value.
/// Here keys lie in one array and entries in another, and a bucket has four bytes. Buckets are probed linearly.
package struct KeyTable<Value: Sendable>: Sendable {
  private struct Entry {
    /// Where the key is in `keys`.
    var start: Int
    let count: UInt32
    let hash: UInt32
    var value: Value

    var key: Range<Int> { start..<start + Int(count) }
  }

  private var entries: [Entry] = []
  /// 0, or 1 + the place of an entry. Their number is a power of two, and at least a quarter of them are empty.
  private var buckets = [UInt32](repeating: 0, count: 8)
  /// The bytes of all keys, and how many of them are of removed ones: half at most.
  private(set) var keys: [UInt8] = []
  private var deadBytes: Int = 0

  package init() {}

  /// How many keys have a value.
  package var count: Int { entries.count }

  /// The value of a key; nil for none.
  package subscript(key: [UInt8]) -> Value? {
    get { place(in: bucket(of: key, Self.hash(key))).map { entries[$0].value } }
    set {
      let hash = Self.hash(key)
      let bucket = bucket(of: key, hash)
      switch (place(in: bucket), newValue) {
      case (let place?, let value?): entries[place].value = value
      case (let place?, nil): remove(place, in: bucket)
      case (nil, let value?):
        entries.append(Entry(start: keys.count, count: UInt32(key.count), hash: hash, value: value))
        keys += key
        buckets[bucket] = UInt32(count)
        if 4 * count > 3 * buckets.count { grow() }
      case (nil, nil): break
      }
    }
  }

  /// All keys and values.
  package var dictionary: [String: Value] {
    var all = [String: Value](minimumCapacity: count)
    for entry in entries { all[String(decoding: keys[entry.key], as: UTF8.self)] = entry.value }
    return all
  }

  private static func hash(_ key: [UInt8]) -> UInt32 {
    var hasher = Hasher()
    key.withUnsafeBytes { hasher.combine(bytes: $0) }
    return UInt32(truncatingIfNeeded: hasher.finalize())
  }

  private var mask: Int { buckets.count - 1 }

  private func place(in bucket: Int) -> Int? { buckets[bucket] == 0 ? nil : Int(buckets[bucket]) - 1 }

  /// The first bucket for this hash that is empty or has the wanted entry.
  private func probe(_ hash: UInt32, for isWanted: (_ place: Int) -> Bool) -> Int {
    var bucket = Int(hash) & mask
    while let place = place(in: bucket), !isWanted(place) { bucket = (bucket + 1) & mask }
    return bucket
  }

  private func bucket(of key: [UInt8], _ hash: UInt32) -> Int {
    probe(hash) { entries[$0].hash == hash && keys[entries[$0].key] == key[...] }
  }

  private mutating func grow() {
    buckets = [UInt32](repeating: 0, count: 2 * buckets.count)
    for place in entries.indices { buckets[probe(entries[place].hash) { _ in false }] = UInt32(place + 1) }
  }

  /// The last entry takes the place of the removed one.
  private mutating func remove(_ place: Int, in bucket: Int) {
    let last = count - 1
    buckets[probe(entries[last].hash) { $0 == last }] = UInt32(place + 1)
    entries.swapAt(place, last)
    deadBytes += Int(entries.removeLast().count)
    empty(bucket)
    if 2 * deadBytes > keys.count { compactKeys() }
  }

  /// Moves up what had to pass this bucket (Knuth, TAOCP 3, 6.4, algorithm R).
  private mutating func empty(_ bucket: Int) {
    var (hole, next) = (bucket, (bucket + 1) & mask)
    while let place = place(in: next) {
      if (next - Int(entries[place].hash)) & mask >= (next - hole) & mask {
        buckets[hole] = buckets[next]
        hole = next
      }
      next = (next + 1) & mask
    }
    buckets[hole] = 0
  }

  private mutating func compactKeys() {
    let old = keys
    (keys, deadBytes) = ([], 0)
    for place in entries.indices {
      let key = old[entries[place].key]
      entries[place].start = keys.count
      keys += key
    }
  }
}
