import Testing

@testable import Basics
@testable import ClusterTestSupport
@testable import Engine
@testable import Wire

@Suite("Results that are remembered")
struct DedupTests {
  private let limits = Limits()

  private func remember(
    _ dedup: inout Dedup, _ key: String, at offset: UInt64, in partition: UInt16 = 3, value: Int = 0
  ) {
    let basis = Revision(partition: PartitionID(partition), epoch: Epoch(1), offset: Offset(offset))
    let value = [UInt8](repeating: 7, count: value)
    value.withUnsafeBytes { value in
      var result = OperationResult(status: .ok)
      result.value = value
      Array(key.utf8).withUnsafeBytes {
        _ = dedup.remember($0, basis.partition, Fingerprint(told: 1), result, basis: basis, now: 1000, limits: limits)
      }
    }
  }

  private func has(_ dedup: borrowing Dedup, _ key: String, in partition: UInt16 = 3) -> Bool {
    Array(key.utf8).withUnsafeBytes { dedup.find($0, PartitionID(partition), Fingerprint(told: 1), now: 1000) } != nil
  }

  /// How many of the last results a partition has.
  private func kept(_ dedup: borrowing Dedup, of count: Int, in partition: UInt16 = 3) -> Int {
    (0..<count).reversed().prefix { has(dedup, "k\($0)", in: partition) }.count
  }

  @Test("one that came about anew is the newest; one that is only said again keeps its place")
  func order() {
    var dedup = Dedup()
    let count = 10_000
    for number in 0..<count { remember(&dedup, "k\(number)", at: UInt64(number + 1)) }
    let oldest = count - kept(dedup, of: count)
    remember(&dedup, "k\(oldest)", at: 100_000)
    remember(&dedup, "k\(oldest + 1)", at: UInt64(oldest + 2))
    for number in 0..<2 { remember(&dedup, "n\(number)", at: 100_001) }
    #expect(has(dedup, "k\(oldest)") && !has(dedup, "k\(oldest + 1)") && !has(dedup, "k\(oldest + 2)"))
    #expect(has(dedup, "k\(oldest + 4)") && has(dedup, "n0") && has(dedup, "n1"))
  }

  @Test("a busy partition remembers thousands, and as many as its share at any rate")
  func shares() {
    var dedup = Dedup()
    for number in 0..<limits.idempotencyKeys { remember(&dedup, "k\(number)", at: 1, in: 9) }
    for number in 0..<20_000 { remember(&dedup, "k\(number)", at: 1) }
    #expect(6_000..<10_000 ~= kept(dedup, of: 20_000))
    for number in 0..<1_000 { remember(&dedup, "k\(number)", at: 1, in: 4, value: 4_096) }
    #expect(kept(dedup, of: 1_000, in: 4) == limits.idempotencyKeys)
    #expect(kept(dedup, of: limits.idempotencyKeys, in: 9) == limits.idempotencyKeys)
  }

  @Test("what all partitions have beyond their shares is bounded, and those that have most give way")
  func bound() {
    var dedup = Dedup()
    for partition in 0..<UInt16(6) {
      for number in 0..<8_000 { remember(&dedup, "k\(number)", at: 1, in: partition) }
    }
    let all = (0..<UInt16(6)).map { kept(dedup, of: 8_000, in: $0) }
    let surplus = all.reduce(0) { $0 + $1 - limits.idempotencyKeys }
    #expect((32...64).contains(surplus / limits.idempotencyKeys) && all.min()! > 1_000, "\(all)")
  }

  @Test("numbers are found by their hashes, however many collide and whatever was removed between them")
  func places() {
    var random = TestRandom(seed: 5)
    var places = HashPlaces()
    var known: [Int: UInt64] = [:]
    for number in 0..<20_000 {
      // Few hashes, so that most stand in runs, also around the table's end.
      let hash = UInt64.max - random.next() % 40
      places.insert(hash, number)
      known[number] = hash
      if known.count > 300 || random.next() % 3 == 0, let other = known.keys.min() {
        places.remove(known.removeValue(forKey: other)!, other)
      }
      let wanted = Int(random.next() % UInt64(number + 1))
      let found = places.find(known[wanted] ?? hash) { $0 == wanted }
      #expect(found == (known[wanted] == nil ? nil : wanted))
    }
    #expect(places.count == known.count)
    #expect(known.allSatisfy { number, hash in places.find(hash) { $0 == number } == number })
  }
}
