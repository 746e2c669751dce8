import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Wire

@Suite("Records that are replicated as deltas")
struct DeltaTests {
  @Test("a value that is retained for a late record is taken once, and the oldest go first")
  func retained() {
    var retained = RetainedValues()
    let revisions = (1...4).map { Revision(partition: PartitionID(0), epoch: Epoch(1), offset: Offset($0)) }
    for (index, revision) in revisions.enumerated() {
      bytes(600_000, index).withUnsafeBytes { retained.insert($0, for: revision) }
    }
    retained.remove { $0 == revisions[1] }
    let taken = (revisions + revisions).map { retained.take($0) }
    #expect(taken == [nil, nil, bytes(600_000, 2), bytes(600_000, 3), nil, nil, nil, nil])
  }

  @Test("a value is rebuilt from its delta, which is short if it has few changes", arguments: 0..<200)
  func comparison(seed: Int) {
    var state = UInt64(seed)
    func draw(_ limit: Int) -> Int {
      state = state &* 6_364_136_223_846_793_005 &+ 1_442_695_040_888_963_407
      return Int(state >> 33) % limit
    }
    let (period, changes) = ([1, 37, 50_000, 50_000][seed % 4], 1 + draw(seed < 100 ? 6 : 60))
    let pattern = (0..<period).map { _ in UInt8(draw(256)) }
    let old = (0..<50_000).map { pattern[$0 % period] }
    var new = old
    for _ in 0..<changes {
      let start = draw(new.count - 20)
      new.replaceSubrange(start..<start + draw(20), with: (0..<draw(20)).map { _ in UInt8(draw(256)) })
    }
    old.withUnsafeBytes { base in
      let delta = new.withUnsafeBytes { Delta(from: base, at: Offset(1), to: $0) }
      var (inserted, rebuilt): ([UInt8], [UInt8]) = ([], [])
      delta.forEachChange(valueCount: new.count) { change, _ in inserted += new[change] }
      inserted.withUnsafeBytes {
        SplicedValue(delta, of: base, $0).forEachPart { rebuilt += UnsafeRawBufferPointer(start: $0, count: $1) }
      }
      #expect(rebuilt == new && delta.fits(baseCount: old.count))
      #expect(changes > 6 || inserted.count <= 300 * changes)
    }
  }

  @Test("an edit is a delta only for followers that were sent its base, and only once")
  func pendingEdits() {
    var (ahead, behind, edits) = (Follower(1, now: 0), Follower(2, now: 0), PendingEdits())
    (ahead.next, behind.next) = (Offset(6), Offset(5))
    let deltas = [5, 6].map { Delta(base: .stored(Offset($0)), prefix: 10, suffix: 20) }
    edits.add(deltas[0], at: Offset(6), followers: [ahead, behind])
    edits.add(deltas[1], at: Offset(7), followers: [ahead, behind])
    #expect([0, 1].map { edits.isIntermediate(Offset(6), for: $0) } == [true, false])
    #expect([0, 0, 1].map { edits.take(Offset(6), for: $0) } == [deltas[0], nil, nil])
    for follower in [0, 1] { edits.noteSent(Offset(6), to: follower) }
    edits.restart(1, at: Offset(6))
    #expect([0, 1].map { edits.take(Offset(7), for: $0) } == [deltas[1], nil])
  }

  @Test("a follower that is down holds back a bounded number of edits")
  func boundedEdits() {
    var edits = PendingEdits()
    let offsets = (1...UInt64(PendingEdits.capacity + 10)).map { Offset($0) }
    for offset in offsets {
      let delta = Delta(base: .stored(offset.previous), prefix: 1, suffix: 1)
      edits.add(delta, at: offset, followers: [Follower(1, now: 0)])
    }
    #expect(offsets.filter { edits.contains($0) } == Array(offsets.dropFirst(10)))
  }

  @Test("a replica whose base is damaged gets the whole record at once", arguments: [1, 2])
  func damagedBase(cores: Int) {
    let cluster = TestCluster(3, cores: cores, factor: 3, owner: 0)
    cluster.settle()
    let (key, value) = (cluster.nodes[0].key(on: 0), String(repeating: "v", count: 2000))
    func ask(_ node: Int, _ method: String, _ query: String = "", _ body: String? = nil) -> Answer {
      let client = cluster.nodes[node].connect(0)
      client.send(request(method, "/\(key)\(query)", [], body.map { Array($0.utf8) }))
      cluster.advance(20)
      return client.takeAnswers()[0]
    }
    #expect(ask(0, "PUT", "?w=all", value).status == 201)
    // With a matching checksum, the store's own checks pass.
    let record = Array(key.utf8).withUnsafeBytes { cluster.nodes[1].cores[0].shard.store.peek(KeyRef($0))! }
    let stored = record.value
    UnsafeMutableRawBufferPointer(mutating: stored)[1000] = UInt8(ascii: "x")
    RecordLayout.seal(
      UnsafeMutableRawPointer(mutating: record.base), valueStart: record.valueStart,
      valueHash: xxh3(stored.baseAddress, count: stored.count, seed: 0))
    #expect(ask(0, "POST", "?op=append&w=all", "!").status == 200)
    #expect((0..<3).allSatisfy { ask($0, "GET").text == value + "!" })
    cluster.checkAtRest()
  }
}
