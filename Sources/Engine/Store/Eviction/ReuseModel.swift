/// Learns how likely the keys of each `AccessClass` are to be used again, so that eviction follows frequency, recency
/// or age, whichever predicts the workload (Beckmann, Chen and Cidon 2018, "LHD").
struct ReuseModel {
  /// The number of laps that a key's value looks ahead.
  private static var horizon: Int { 8 }

  /// By the class that a lap leads to unless the key is used: such laps, and how many of them had a use.
  private var laps = [Int](repeating: 0, count: AccessClass.count)
  private var reuses = [Int](repeating: 0, count: AccessClass.count)
  private var values = [Float](repeating: 0, count: AccessClass.count)

  /// By `uses`: consecutive laps in which the keys that have been idle longest were almost never used.
  private var staleLaps = [Int](repeating: 0, count: AccessClass.maximum + 1)

  mutating func countLap(of access: AccessClass) { laps[access.index] += 1 }
  mutating func countReuse(of access: AccessClass) { reuses[access.index] += 1 }

  /// The expected hits per lap for which a key of this class is kept. Without evidence, the least recently used key has
  /// the lowest value. Keys that nobody wants any more have none, or small ones would outrank large ones for ever.
  func value(of access: AccessClass) -> Float {
    if access.idle == AccessClass.maximum, staleLaps[access.uses] >= Self.horizon { return 0 }
    return values[access.index] + Float(access.uses) / Float(256 * (access.idle + 1))
  }

  /// Ends a lap, and reduces the weight of past observations.
  mutating func decay() {
    for uses in staleLaps.indices {
      let first = AccessClass(uses: uses, idle: AccessClass.maximum, age: 0).index
      let ages = first...first + AccessClass.maximum
      staleLaps[uses] = reuses[ages].reduce(0, +) * 512 < laps[ages].reduce(0, +) ? staleLaps[uses] + 1 : 0
    }
    for index in laps.indices { (laps[index], reuses[index]) = (laps[index] * 3 / 4, reuses[index] * 3 / 4) }
  }

  /// Recomputes the values. A class is worth the best rate over any number of further laps, since reuse may be delayed.
  mutating func update() {
    withUnsafeTemporaryAllocation(of: Float.self, capacity: AccessClass.count) { chances in
      estimate(chances)
      for index in values.indices {
        let access = AccessClass(index: index)
        var (best, hits, duration, remaining): (Float, Float, Float, Float) = (0, 0, 0, 1)
        for lap in 1...Self.horizon {
          let age = access.age + lap / AccessClass.lapsPerAge
          let chance = chances[AccessClass(uses: access.uses, idle: access.idle + lap, age: age).index]
          hits += remaining * chance
          duration += remaining
          remaining *= 1 - chance
          best = max(best, hits / duration)
        }
        values[index] = best
      }
    }
  }

  /// The chance of a use within one lap, by class. With few observations, it tends to the average over all ages.
  private func estimate(_ chances: UnsafeMutableBufferPointer<Float>) {
    for first in stride(from: 0, to: AccessClass.count, by: AccessClass.maximum + 1) {
      let ages = first...first + AccessClass.maximum
      let average = Float(reuses[ages].reduce(0, +)) / Float(laps[ages].reduce(32, +))
      for index in ages { chances[index] = min(1, (Float(reuses[index]) + 128 * average) / Float(laps[index] + 128)) }
    }
  }
}

/// Selects the records with the fewest expected hits per byte, from a histogram of those that the hand has passed.
struct EvictionThreshold {
  private static var bucketCount: Int { 384 }

  /// Bytes by rank, and bytes that were exempt.
  private var histogram = [Int](repeating: 0, count: bucketCount)
  private var exempt = 0
  /// Lower ranks are evicted, and this part of the rank itself.
  private var rank = 0
  private var fraction: Float = 0
  private var credit: Float = 0

  mutating func countExempt(bytes: Int) { exempt += bytes }

  /// Counts a record, and returns whether to evict it.
  mutating func selects(value: Float, bytes: Int) -> Bool {
    // The exponent and three bits of the significand: eight ranks per power of two.
    let logarithm = Int((value / Float(bytes)).bitPattern >> 20) - Int(Float(1).bitPattern >> 20)
    let own = max(0, Self.bucketCount - 1 + min(0, logarithm))
    histogram[own] += bytes
    guard own == rank else { return own < rank }
    credit += fraction
    guard credit >= 1 else { return false }
    credit -= 1
    return true
  }

  /// Aims at a seventh of all bytes per lap: less would be more exact, but cleaning copies the rest. If most records
  /// are exempt, it takes only a third of the others.
  mutating func update() {
    let ranked = histogram.reduce(0, +)
    var left = min((ranked + exempt) / 7, ranked / 3)
    rank = 0
    while left > histogram[rank] {
      left -= histogram[rank]
      rank += 1
    }
    fraction = Float(left + 1) / Float(histogram[rank] + 1)
  }

  /// Reduces the weight of past records.
  mutating func decay() {
    for index in histogram.indices { histogram[index] /= 2 }
    exempt /= 2
  }
}
