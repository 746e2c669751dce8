import Wire

/// Finds numbers by hashes: a table that is half empty at least, in which each stands at its hash's place or behind it.
///
/// Of hashes and numbers the lower 32 bits count.
struct HashPlaces: ~Copyable {
  /// The hash in the upper half, with its lowest bit set always, and the number in the lower one; 0 where there is
  /// none.
  private var slots: UnsafeMutablePointer<UInt64>?
  private var capacity = 0
  /// How many there are.
  private(set) var count = 0

  /// Bytes of memory that it takes.
  var footprint: Int { 8 &* capacity }

  private static var smallest: Int { 8 }
  private var mask: Int { capacity &- 1 }

  deinit { slots?.deallocate() }

  @inline(__always)
  private static func slot(_ hash: UInt64, _ number: Int) -> UInt64 {
    (hash | 1) &<< 32 | UInt64(UInt32(truncatingIfNeeded: number))
  }

  @inline(__always)
  private func home(_ slot: UInt64) -> Int { Int(truncatingIfNeeded: slot &>> 33) & mask }

  /// The number of this hash that is the one.
  @inline(__always)
  func find(_ hash: UInt64, _ isOne: (Int) -> Bool) -> Int? {
    guard count > 0, let slots else { return nil }
    let wanted = HashPlaces.slot(hash, 0)
    var place = home(wanted)
    while slots[place] != 0 {
      if (slots[place] ^ wanted) &>> 32 == 0 {
        let number = Int(UInt32(truncatingIfNeeded: slots[place]))
        if isOne(number) { return number }
      }
      place = (place &+ 1) & mask
    }
    return nil
  }

  /// Fetches where a hash is looked for.
  @inline(__always)
  func prefetch(_ hash: UInt64) {
    if let slots { Wire.prefetch(slots + home(HashPlaces.slot(hash, 0))) }
  }

  /// Adds a number that isn't there.
  @inline(always)
  mutating func insert(_ hash: UInt64, _ number: Int) {
    if (count &+ 1) &* 2 > capacity { move(to: max(HashPlaces.smallest, 2 * capacity)) }
    put(HashPlaces.slot(hash, number))
    count &+= 1
  }

  @inline(__always)
  private func put(_ slot: UInt64) {
    let slots = slots.unsafelyUnwrapped
    var place = home(slot)
    while slots[place] != 0 { place = (place &+ 1) & mask }
    slots[place] = slot
  }

  mutating func removeAll() {
    slots?.update(repeating: 0, count: capacity)
    count = 0
  }

  /// Gives back most of the memory if it is much more than those that are left need.
  mutating func shrink() {
    var room = HashPlaces.smallest
    while room < 4 * count { room *= 2 }
    if room < capacity { move(to: room) }
  }

  @inline(never)
  private mutating func move(to room: Int) {
    let (old, oldCapacity) = (slots, capacity)
    let new = UnsafeMutablePointer<UInt64>.allocate(capacity: room)
    new.initialize(repeating: 0, count: room)
    (slots, capacity) = (new, room)
    guard let old else { return }
    for place in 0..<oldCapacity where old[place] != 0 { put(old[place]) }
    old.deallocate()
  }

  /// Removes a number that is there. What follows it without a gap moves up, unless it stands where its hash wants it.
  mutating func remove(_ hash: UInt64, _ number: Int) {
    let slots = slots.unsafelyUnwrapped
    let wanted = HashPlaces.slot(hash, number)
    var hole = home(wanted)
    while slots[hole] != wanted {
      precondition(slots[hole] != 0, "a number that isn't there")
      hole = (hole &+ 1) & mask
    }
    var place = (hole &+ 1) & mask
    while slots[place] != 0 {
      if (place &- home(slots[place])) & mask >= (place &- hole) & mask {
        slots[hole] = slots[place]
        hole = place
      }
      place = (place &+ 1) & mask
    }
    slots[hole] = 0
    count &-= 1
  }
}
