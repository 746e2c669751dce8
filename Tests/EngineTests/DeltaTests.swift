import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Wire

@Suite("Records that are replicated as deltas")
struct DeltaTests {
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
