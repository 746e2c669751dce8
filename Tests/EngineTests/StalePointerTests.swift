import Testing
import Wire

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport

/// Pointers into the store that outlive a mutation. Freed pages are poisoned in this build, so such a read shows.
@Suite struct StalePointerTests {
  @Test("reading through a slot of a table that was replaced traps")
  func staleSlot() async {
    await #expect(processExitsWith: .failure) {
      var harness = StoreHarness(memory: 8 << 20)
      try StoreTableTests.load(["first"], &harness)
      let table = StoreTableTests.partition(&harness).pointee.table
      var count = 0
      while StoreTableTests.partition(&harness).pointee.table.pages == table.pages {
        count += 1
        _ = try harness.put("\(count)", [], map: StoreTableTests.map)
      }
      harness.store.prefetchRecord(of: table[0].slots[100])
    }
  }

  @Test("pipelined PUTs survive a table that grows between the stages of their prefetch", arguments: 13...16)
  func growthWithinBatch(depth: Int) {
    let node = TestNode()
    let partition = node.partition(of: "k0")
    let keys = (0...).lazy.map { "k\($0)" }.filter { node.partition(of: $0) == partition }.prefix(130)
    let (client, all) = (node.connect(), Array(keys))
    for first in stride(from: 0, to: all.count, by: depth) {
      let batch = all[first..<min(all.count, first + depth)]
      client.send(batch.flatMap { request("PUT", "/\($0)", body: "value") })
      node.settle()
      #expect(client.takeAnswers().map(\.status) == batch.map { _ in 201 })
    }
  }

  @Test("a put may take its key and content type from a record that cleaning moves meanwhile")
  func argumentsInLog() throws {
    var harness = StoreHarness(memory: 256 << 10, partitions: 0..<partitionCount, maximumValue: 4096)
    let (map, type) = (StoreTableTests.map, Array("application/x-something-rare".utf8))
    var random = TestRandom(seed: 1)
    var count = 0
    try type.withUnsafeBytes { type in
      while harness.store.usedBytes < 200 << 10 {
        _ = try harness.put("\(count)", bytes(200), map: map, type: RecordContentType(literal: type))
        count += 1
      }
    }
    // No maintenance: every put that needs a segment cleans for itself.
    for step in 0..<20_000 {
      let name = "\(random.below(count))"
      let found = harness.record(name, map: map)
      let old = try #require(found)
      let key = KeyRef(old, hash: old.hash)
      let stored = bytes(200, step).withUnsafeBytes {
        try? harness.store.put(key, $0, contentType: old.contentType, time: 1000 + UInt64(step) * 100)
      }
      guard let record = stored?.record else { continue }
      try #require(record.contentTypeLiteral.map { [UInt8]($0) } == type && [UInt8](record.key) == Array(name.utf8))
    }
    harness.expectSound()
  }
}
