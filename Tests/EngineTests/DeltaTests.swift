import Testing

@testable import Engine
@testable import EngineTestSupport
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
