import Testing

@testable import Basics
@testable import Engine
@testable import Wire

@Suite("Results of writes with session keys")
struct SessionResultTests {
  private struct Write {
    var session = 0
    let sequence: UInt64
    let floor: UInt64
    var partition: PartitionID { PartitionID(UInt16(sequence % 3)) }
    var key: [UInt8] {
      Array("kvd~session\(10_000 + session)".utf8)
        + [sequence, floor].flatMap { withUnsafeBytes(of: $0.bigEndian) { [UInt8]($0) } }
    }
  }

  private final class Node {
    var results = Dedup()
    var cursors = [SavedCursor](repeating: SavedCursor(), count: 3)

    func apply(_ write: Write, now: UInt64 = 1000) {
      let basis = Revision(partition: write.partition, epoch: Epoch(1), offset: Offset(write.sequence))
      write.key.withUnsafeBytes {
        results.remember(
          $0, write.partition, Fingerprint(told: 1), OperationResult(stored: .created, basis), basis: basis, now: now,
          limits: Limits())
      }
    }

    /// The status of a retry; nil if it would be applied.
    func retry(_ write: Write) -> UInt16? {
      write.key.withUnsafeBytes {
        results.find($0, write.partition, Fingerprint(told: 1), now: 1000)?.result.status.rawValue
      }
    }

    func follow(_ owner: Node, _ partition: Int, limit: Int = .max) {
      let id = PartitionID(UInt16(partition))
      for _ in 0..<limit {
        guard let entry = owner.results.next(&cursors[partition], of: id, now: 1000) else { return }
        results.remember(
          entry.key, id, entry.fingerprint, entry.result, basis: entry.basis, now: 1000, limits: Limits())
      }
    }
  }

  @Test("memory does not grow with the number of acknowledged writes")
  func constantMemory() {
    let node = Node()
    for sequence in 11...20_000 as ClosedRange<UInt64> { node.apply(Write(sequence: sequence, floor: sequence - 10)) }
    #expect(node.results.footprint < 8000)
    #expect(node.retry(Write(sequence: 19_990, floor: 19_980)) == 201)
    #expect(node.retry(Write(sequence: 19_989, floor: 19_979)) == 422)
    #expect(node.retry(Write(sequence: 20_001, floor: 19_991)) == nil)
  }

  @Test(
    "a copy of one partition applies no duplicate, however far it has lagged", arguments: 1...10 as ClosedRange<UInt64>)
  func copies(seed: UInt64) {
    var random = Chance(seed: seed)
    let (owner, replica, newcomer) = (Node(), Node(), Node())
    var last = (0..<8).map { Write(session: $0, sequence: 0, floor: 1) }
    var writes: [Write] = []
    for _ in 0..<1000 {
      let old = last[random.below(8)]
      let write = Write(
        session: old.session, sequence: old.sequence + 1,
        floor: min(old.sequence + 1, old.floor + random.below(3 as UInt64)))
      #expect(owner.retry(write) == nil)
      owner.apply(write)
      last[old.session] = write
      writes.append(write)
      if random.permille(30) { replica.follow(owner, 0, limit: random.below(10)) }
    }
    replica.follow(owner, 0)
    newcomer.follow(replica, 0)
    for node in [owner, replica, newcomer] {
      for write in writes where write.partition.rawValue == 0 {
        #expect(write.sequence < last[write.session].floor ? node.retry(write) != nil : node.retry(write) == 201)
      }
      #expect(node.results.checkInvariants() == nil)
    }
  }

  @Test("older nodes are sent every result")
  func olderNodes() {
    let (owner, replica) = (Node(), Node())
    owner.results.sessions.freesResults = false
    for sequence in 3...4 as ClosedRange<UInt64> { owner.apply(Write(sequence: sequence, floor: sequence)) }
    replica.follow(owner, 0)
    #expect(replica.retry(Write(sequence: 3, floor: 3)) == 201)
  }

  @Test("abandoned sessions are freed after the guaranteed time")
  func abandoned() {
    let node = Node()
    for session in 0..<5000 { node.apply(Write(session: session, sequence: 1, floor: 1)) }
    let before = node.results.footprint
    while !node.results.trim(to: 0, now: 31_000, limits: Limits()) {}
    #expect(node.retry(Write(sequence: 1, floor: 1)) == 201)
    while !node.results.trim(to: 0, now: 32_000, limits: Limits()) {}
    #expect(node.results.footprint < before / 1000)
    #expect(node.results.checkInvariants() == nil)
  }

  @Test("a busy connection is told from others of its host, and from other hosts")
  func rates() {
    var meter = KeyRateMeter()
    func rate(_ host: UInt32, _ port: UInt16, now: UInt64 = 0) -> KeyRate {
      [1 as UInt8].withUnsafeBytes { meter.rate(of: $0, from: PeerAddress(v4: host, port: port), now: now) }
    }
    for _ in 0..<1000 { _ = rate(1, 1) }
    #expect([rate(1, 1), rate(1, 2), rate(2, 1), rate(1, 1, now: 31_000)] == [.busyConnection, .busyHost, .low, .low])
  }
}
