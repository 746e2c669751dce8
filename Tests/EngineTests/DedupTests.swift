import Testing

@testable import Basics
@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport
@testable import Wire

@Suite("Results that are remembered")
struct DedupTests {
  private let limits = Limits()

  private func remember(
    _ dedup: inout Dedup, _ key: String, at offset: UInt64, in partition: UInt16 = 3, value: Int = 0,
    now: UInt64 = 1000
  ) {
    let basis = Revision(partition: PartitionID(partition), epoch: Epoch(1), offset: Offset(offset))
    let value = [UInt8](repeating: 7, count: value)
    value.withUnsafeBytes { value in
      var result = OperationResult(status: .ok)
      result.value = value
      Array(key.utf8).withUnsafeBytes {
        dedup.remember($0, basis.partition, Fingerprint(told: 1), result, basis: basis, now: now, limits: limits)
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

  @Test("no result is forgotten within the guaranteed time, however many follow")
  func guarantee() {
    var dedup = Dedup()
    for number in 0..<20_000 { remember(&dedup, "k\(number)", at: 1, now: 1000 + UInt64(number)) }
    while !dedup.trim(to: 0, now: 31_000, limits: limits) {}
    #expect(kept(dedup, of: 20_000) == 20_000)
    #expect(dedup.window(now: 31_000, limits: limits) == limits.idempotencyWindow)
    while !dedup.trim(to: 0, now: 46_000, limits: limits) {}
    #expect(kept(dedup, of: 20_000) == 5_000)
    #expect(dedup.window(now: 46_000, limits: limits) == 30_001)
  }

  @Test("older results are trimmed to a partition's share, and their memory is freed")
  func shares() {
    var dedup = Dedup()
    for number in 0..<10_000 { remember(&dedup, "k\(number)", at: 1) }
    let before = dedup.footprint
    while !dedup.trim(to: 100, now: 40_000, limits: limits) {}
    #expect(kept(dedup, of: 10_000) == 100)
    #expect(dedup.footprint < before / 50)
    #expect(dedup.checkInvariants() == nil)
  }

  @Test("a node without memory for results refuses new keys, answers retries, and recovers")
  func refusal() {
    let node = TestNode(memory: 4 << 20)
    func swap(_ number: Int) -> Answer {
      node.ask("PUT", "/key", ["Idempotency-Key: \(number)", "Prefer: return=representation"], bytes(3_900, number))
    }
    let accepted = (0..<5_000).prefix { swap($0).status < 300 }.count
    #expect(accepted > 1_000 && swap(accepted).status == 503)
    #expect(swap(1).body == bytes(3_900, 0))
    #expect(node.ask("GET", "/key").body == bytes(3_900, accepted - 1))
    node.advance(31_000)
    #expect(swap(accepted).status == 200)
  }

  @Test("a replica gets all results after its link was congested")
  func congestion() {
    let cluster = TestCluster(3, factor: 3)
    cluster.settle()
    let (key, client) = (cluster.key(of: 0), cluster.nodes[0].connect())
    cluster.hold(0, 2)
    for number in 0..<800 {
      let fields = ["Idempotency-Key: \(number)", "Prefer: return=representation"]
      client.send(request("PUT", "/\(key)?w=1", fields, bytes(3_900)))
    }
    cluster.settle()
    cluster.cut(0, 2)
    cluster.hold(0, 2, false)
    cluster.advance(1_000)
    let partition = PartitionID(UInt16(cluster.nodes[0].partition(of: key)))
    #expect(cluster.nodes.map { $0.cores[0].keyspace.results.count(of: partition) } == [800, 800, 800])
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
