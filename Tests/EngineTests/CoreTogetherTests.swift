import Testing

@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("Atomic batches in a cluster")
struct CoreTogetherTests {
  private static let keys = 12

  private func cluster(_ count: Int = 3, cores: Int = 1, seed: UInt64? = nil) -> TestCluster {
    let cluster = TestCluster(count, cores: cores, seed: seed, factor: 3)
    cluster.set("bank") { $0.mode = .atomic }
    return cluster
  }

  /// The partition of the map `bank`.
  private var partition: Int {
    Array("\u{4}bank".utf8).withUnsafeBytes { map in
      Array("k".utf8).withUnsafeBytes { Int(KeyRef(map: map, key: $0).partition.rawValue) }
    }
  }

  /// Gives several keys one value, which no other batch gives; sometimes with one that is removed.
  private func batch(_ number: Int, _ random: inout TestRandom) -> [UInt8] {
    let padding = String(repeating: "x", count: random.below(random.chance(8) ? 2_600 : 200))
    let operations = (0..<Self.keys).map {
      "{\"map\":\"bank\",\"op\":\"put\",\"key\":\"k\($0)\",\"value\":\"\(number) \(padding)\"}"
    }
    return request("POST", "/v1/batch?atomic=true", body: "[" + operations.joined(separator: ",") + "]")
  }

  /// What a node's copy has: the number that all keys have, or -1 if they differ.
  private func number(_ node: TestNode) -> Int {
    let values = (0..<Self.keys).map { node.ask("GET", "/v1/maps/bank/k\($0)").text.split(separator: " ").first ?? "0" }
    return Set(values).count == 1 ? Int(values[0]) ?? 0 : -1
  }

  /// Whether a node's log of the map's partition ends among records that belong together.
  private func endsWithin(_ node: TestNode) -> Bool {
    for core in 0..<node.count where node.cores[core].shard.executes(partition) {
      var list = RecordList()
      let id = PartitionID(UInt16(partition))
      _ = node.cores[core].shard.store.scan(id, from: Offset(1), maximumBytes: .max, into: &list)
      guard list.count > 0 else { return false }
      let last = list[list.count - 1]
      return last.isContinued && last.offset.next == node.cores[core].shard.store.nextOffset(of: id)
    }
    return false
  }

  @Test("any node takes them, and all have the same then", arguments: [nil, 1, 2, 3] as [UInt64?])
  func relayed(seed: UInt64?) {
    let cluster = cluster(cores: seed == nil ? 1 : 2, seed: seed)
    for node in 0..<3 {
      let body =
        "[{\"map\":\"bank\",\"op\":\"incr\",\"key\":\"a\"},"
        + "{\"map\":\"bank\",\"op\":\"incr\",\"key\":\"b\",\"by\":-1}]"
      let answer = send(cluster, node, "POST", "/v1/batch?atomic=true&w=all", body).first
      #expect(answer?.status == 200 && answer?.text.contains("\"value\":\"\(node + 1)\"") == true)
      let bounded = body.replacing("\"a\"", with: "\"a\",\"max\":0")
      let refused = send(cluster, node, "POST", "/v1/batch?atomic=true", bounded)
      #expect(refused.first?.status == 409 && refused.first?.text.contains("operations[0]: The counter") == true)
      for reader in 0..<3 {
        #expect(send(cluster, reader, "GET", "/v1/maps/bank/a").first?.text == "\(node + 1)")
        #expect(send(cluster, reader, "GET", "/v1/maps/bank/b").first?.text == "\(-node - 1)")
      }
    }
    cluster.checkAtRest()
  }

  @Test("no copy's log ends within a batch, whatever is sent when", arguments: 1...6)
  func whole(seed: Int) {
    var random = TestRandom(seed: UInt64(seed))
    let cluster = cluster(seed: UInt64(seed))
    let owner = cluster.topology.partitions[partition].owner.map { Int($0) }!
    let away = (owner + 1) % 3
    var looks = 0
    cluster.tap = { _, _ in
      looks += 1
      guard looks % 16 == 0 else { return }
      for node in cluster.nodes where endsWithin(node) { Issue.record("a log ends within a batch") }
    }
    let client = cluster.nodes[(owner + 2) % 3].connect()
    var last = 0
    for round in 0..<6 {
      // One copy lags, and gets many of them at once.
      cluster.hold(owner, away, round % 2 == 0)
      for _ in 0..<10 + random.below(20) {
        last += 1
        client.send(batch(last, &random))
      }
      cluster.settle()
      cluster.hold(owner, away, false)
      cluster.advance(300)
    }
    #expect(client.takeAnswers().map(\.status) == [Int](repeating: 200, count: last))
    cluster.advance(1000)
    #expect(cluster.nodes.map { number($0) } == [last, last, last])
    #expect(looks > 100)
    cluster.tap = nil
    cluster.checkAtRest()
  }

  @Test("after a failover there is all of a batch or nothing, and a retry is answered as before", arguments: 1...6)
  func failover(seed: Int) {
    var random = TestRandom(seed: UInt64(seed))
    let cluster = cluster(seed: UInt64(seed))
    let owner = cluster.topology.partitions[partition].owner.map { Int($0) }!
    let others = [(owner + 1) % 3, (owner + 2) % 3]
    let client = cluster.nodes[others[0]].connect()
    let once = "[{\"map\":\"bank\",\"op\":\"incr\",\"key\":\"a\"},{\"map\":\"bank\",\"op\":\"incr\",\"key\":\"b\"}]"
    func repeated() -> [UInt8] { request("POST", "/v1/batch?atomic=true", "Idempotency-Key: one", body: once) }
    client.send(repeated())
    cluster.settle()
    let first = client.takeAnswers().first?.text
    for number in 1...30 { client.send(batch(number, &random)) }
    // The network is gone after a part of that.
    var left = 20 + random.below(200)
    cluster.tap = { _, _ in
      left -= 1
      if left == 0 { for other in others { cluster.hold(owner, other) } }
    }
    cluster.settle()
    cluster.tap = nil
    let answered = client.takeAnswers().count
    cluster.kill(owner)
    cluster.apply(.setState(NodeID(high: UInt64(owner + 1), low: 7), .down))
    cluster.publish()
    for _ in 0..<8 {
      cluster.govern()
      cluster.advance(50)
    }
    let numbers = others.map { number(cluster.nodes[$0]) }
    #expect(numbers[0] >= answered && numbers[0] == numbers[1], "\(numbers), of which \(answered) were answered")
    let again = cluster.nodes[others[1]].connect()
    again.send(repeated())
    cluster.advance(100)
    #expect(again.takeAnswers().first?.text == first)
    #expect(cluster.nodes[others[1]].ask("GET", "/v1/maps/bank/a").text == "1")
  }
}
