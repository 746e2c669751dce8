import Testing

@testable import Basics
@testable import ClusterTestSupport
@testable import Engine
@testable import Wire

/// What `Dedup` must remember, as plainly as it can be said: a list for each partition.
private struct DedupModel {
  struct Result: Equatable {
    var key: [UInt8]
    var fingerprint: UInt64
    var status: UInt16
    var value: [UInt8]
    var basis: Revision
    var end: UInt64

    var bytes: Int { 128 + key.count + value.count }
    /// Eights of bytes, as many as the value has or begins.
    var words: Int { (value.count + 7) / 8 }
  }

  var share: Int
  /// The oldest first.
  var partitions: [[Result]]

  private func surplus(_ partition: Int) -> Int { max(0, partitions[partition].count - share) }

  mutating func remember(_ result: Result, in partition: Int, now: UInt64) {
    if let old = partitions[partition].firstIndex(where: { $0.key == result.key }) {
      let known = partitions[partition][old]
      // Said again, it keeps its place, if it takes as much room.
      if known.basis == result.basis && known.status == result.status && known.words == result.words {
        partitions[partition][old] = result
        return
      }
      partitions[partition].remove(at: old)
    }
    partitions[partition].append(result)
    while let first = partitions[partition].first, first.end <= now { partitions[partition].removeFirst() }
    var bytes = partitions[partition].reduce(0) { $0 + $1.bytes }
    while bytes > 1 << 20, surplus(partition) > 0, partitions[partition][0].end + 30_000 < result.end {
      bytes -= partitions[partition].removeFirst().bytes
    }
  }

  func find(_ key: [UInt8], in partition: Int, now: UInt64) -> Result? {
    partitions[partition].first { $0.key == key && $0.end > now }
  }
}

@Suite("Results that are remembered, compared with a model")
struct DedupModelTests {
  /// Both, at the same time.
  private struct Pair: ~Copyable {
    var dedup = Dedup()
    var model: DedupModel
    var limits = Limits()
    var now: UInt64 = 1_000_000
    var random: TestRandom
    /// How many keys there are, and how many bytes a value has at most.
    let keys: Int
    let value: Int

    init(seed: UInt64) {
      random = TestRandom(seed: seed)
      limits.idempotencyKeys = 1 + random.below(12)
      limits.idempotencyWindow = 1_000 + random.below(100_000)
      keys = [20, 400, 4_000][random.below(3)]
      value = [1, 60, 20_000][random.below(3)]
      model = DedupModel(share: limits.idempotencyKeys, partitions: [[DedupModel.Result]](repeating: [], count: 5))
    }

    mutating func key() -> [UInt8] {
      let number = random.below(keys)
      return Array("\(number)".utf8) + [UInt8](repeating: 0x2D, count: number % 7 * 6)
    }

    /// Remembers something in both.
    mutating func remember() {
      let partition = random.below(5)
      let basis = Revision(
        partition: PartitionID(UInt16(partition)), epoch: Epoch(1), offset: Offset(UInt64(random.below(3 * keys))))
      let isPlain = random.below(3) > 0
      let value = isPlain ? [] : [UInt8](repeating: UInt8(random.below(256)), count: random.below(value + 1))
      let result = DedupModel.Result(
        key: key(), fingerprint: UInt64(random.below(3)), status: isPlain ? 201 : 409, value: value, basis: basis,
        end: now + UInt64(limits.idempotencyWindow))
      result.key.withUnsafeBytes { key in
        result.value.withUnsafeBytes { value in
          var saved = isPlain ? OperationResult(stored: .created, basis) : OperationResult(Problem(.conflict, ""))
          saved.value = value
          dedup.remember(
            key, basis.partition, Fingerprint(told: result.fingerprint), saved, basis: basis, now: now, limits: limits
          )
        }
      }
      model.remember(result, in: partition, now: now)
    }

    /// What is different about a key, if anything is.
    mutating func difference() -> String? {
      let (key, partition) = (key(), random.below(5))
      let wanted = model.find(key, in: partition, now: now)
      return key.withUnsafeBytes { key in
        let id = PartitionID(UInt16(partition))
        let found = dedup.find(key, id, Fingerprint(told: wanted?.fingerprint ?? 0), now: now)
        guard let found, let wanted else { return found == nil && wanted == nil ? nil : "one alone has it" }
        let isSame =
          found.result.status.rawValue == wanted.status && found.result.value.elementsEqual(wanted.value)
          && found.basis == wanted.basis && found.end == wanted.end
        let other = dedup.find(key, id, Fingerprint(told: wanted.fingerprint + 1), now: now)
        return isSame && other?.result.status.rawValue == 422 ? nil : "another result"
      }
    }

    /// What is wrong with all that a follower would be told, or within; nil if nothing is.
    func problem() -> String? {
      for partition in 0..<5 {
        var (number, told) = (SavedCursor(), [[UInt8]]())
        while let result = dedup.next(&number, of: PartitionID(UInt16(partition)), now: now) {
          told.append([UInt8](result.key))
        }
        var wanted: [[UInt8]] = []
        for result in model.partitions[partition] where result.end > now { wanted.append(result.key) }
        if told != wanted { return "others are told, or in another order" }
      }
      return dedup.checkInvariants()
    }
  }

  @Test("whatever is remembered, said again, void, over or too much", arguments: UInt64(1)...8)
  func model(seed: UInt64) {
    var pair = Pair(seed: seed)
    for step in 0..<3_000 {
      pair.remember()
      if pair.random.chance(4) { pair.now += UInt64(pair.random.below(pair.limits.idempotencyWindow / 100)) }
      guard let problem = pair.difference() ?? (step % 250 == 0 ? pair.problem() : nil) else { continue }
      Issue.record("seed \(seed), step \(step): \(problem)")
      return
    }
  }
}
