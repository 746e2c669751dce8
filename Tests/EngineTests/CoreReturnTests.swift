import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Topology
@testable import Wire

/// What nodes keep for those that were away, and what they have to forget when they come back themselves.
@Suite("Nodes that were away")
struct CoreReturnTests {
  private static func id(_ node: Int) -> NodeID { NodeID(high: UInt64(node + 1), low: 7) }

  /// Keys of the partition that `key` is in.
  private func neighbours(of key: String, _ count: Int, in cluster: TestCluster) -> [String] {
    let partition = cluster.nodes[0].partition(of: key)
    return Array((0...).lazy.map { "n\($0)" }.filter { cluster.nodes[0].partition(of: $0) == partition }.prefix(count))
  }

  /// The cluster goes on without a node; the node itself doesn't hear of it.
  private func depose(_ node: Int, in cluster: TestCluster) {
    cluster.apply(.setState(Self.id(node), .down))
    cluster.publish(to: cluster.nodes.indices.filter { $0 != node })
    for _ in 0..<5 {
      cluster.govern()
      cluster.advance(100)
    }
  }

  /// Has a node own the partition again or anew, with all others in step.
  private func move(_ partition: Int, to node: Int, in cluster: TestCluster) {
    let all = SlotList(([node] + cluster.nodes.indices.filter { $0 != node }).map { MemberSlot($0) })
    cluster.apply(.place([.init(partition: PartitionID(UInt16(partition)), replicas: all)]))
    cluster.publish()
    for _ in 0..<20 {
      cluster.advance(200)
      cluster.govern()
    }
    #expect(cluster.topology.partitions[partition].owner == MemberSlot(node))
  }

  @Test("removals are kept for a member as soon as it said where its log ends")
  func removalsKept() {
    let cluster = TestCluster(3, factor: 3)
    cluster.settle()
    let client = cluster.nodes[0].connect()
    let keys = neighbours(of: cluster.key(of: 0), 40, in: cluster)
    for key in keys { client.send(request("PUT", "/\(key)", [], bytes(500))) }
    cluster.settle()
    cluster.hold(0, 2)
    for key in keys[..<2] { client.send(request("DELETE", "/\(key)")) }
    cluster.settle()
    #expect(client.takeAnswers().count == 42)
    cluster.advance(1_100)
    let partition = cluster.nodes[0].partition(of: keys[0])
    let end = cluster.nodes[2].cores[0].replicator.state.parts![partition].replica.last
    func floor() -> UInt64 { cluster.nodes[1].cores[0].shard.store.partitions[partition].tombstoneFloor }
    // Node 1 isn't asked by anyone: what a majority has heard of may go, once more was removed than is always kept.
    cluster.nodes[1].cores[0].shard.store.setTombstoneFloor(
      Offset(end.rawValue + 3), of: PartitionID(UInt16(partition)))
    cluster.kill(0)
    cluster.apply(.setState(Self.id(0), .down))
    cluster.publish()
    cluster.govern()
    // No time has passed, so whatever else looks at this hasn't: it is the answer of node 2 that counts.
    #expect(cluster.topology.partitions[partition].owner == 1 && floor() <= end.next.rawValue)
    cluster.advance(1_000)
    for key in keys[..<2] { #expect(cluster.nodes[2].ask("GET", "/\(key)").status == 404) }
    #expect(cluster.nodes[2].keys == 38)
  }

  @Test("a retry is never answered for a write that was taken back, whoever owned the partition since")
  func voidResults() {
    let cluster = TestCluster(3, factor: 3)
    cluster.settle()
    let key = cluster.key(of: 0)
    let partition = cluster.nodes[0].partition(of: key)
    let others = neighbours(of: key, 6, in: cluster)
    func attempt(_ client: TestClient) {
      client.send(request("POST", "/\(key)?op=incr&timeout=1s", ["Idempotency-Key: a"]))
      client.send(request("PUT", "/\(others[0])?timeout=1s", ["Idempotency-Key: b"], [1]))
      client.send(request("PUT", "/\(others[0])?timeout=1s", ["Idempotency-Key: c", "If-None-Match: *"], [2]))
    }
    cluster.hold(0, 1)
    cluster.hold(0, 2)
    let client = cluster.nodes[0].connect()
    attempt(client)
    cluster.settle()
    depose(0, in: cluster)
    // Others take the places that the three had in the log.
    let other = cluster.nodes[1].connect()
    for name in others[1...] { other.send(request("PUT", "/\(name)", body: "v")) }
    cluster.settle()
    #expect(other.takeAnswers().map(\.status) == Array(repeating: 201, count: 5))
    cluster.hold(0, 1, false)
    cluster.hold(0, 2, false)
    cluster.apply(.setState(Self.id(0), .active))
    cluster.publish()
    // The one that remembers the results of what it had to take back tells others what it remembers.
    move(partition, to: 0, in: cluster)
    move(partition, to: 2, in: cluster)
    #expect(client.takeAnswers().map(\.status) == [504, 504, 504])
    let again = cluster.nodes[2].connect()
    again.send(request("PUT", "/\(others[0])", ["Idempotency-Key: c", "If-None-Match: *"], [2]))
    again.send(request("POST", "/\(key)?op=incr&timeout=1s", ["Idempotency-Key: a"]))
    cluster.settle()
    #expect(again.takeAnswers().map(\.status) == [201, 201])
    #expect(cluster.nodes[2].ask("GET", "/\(key)").text == "1")
  }

  @Test("a store that evicts takes no more than it needs, however late others hear of that")
  func evictsOnce() {
    let cluster = TestCluster(2, factor: 2, eviction: .lru)
    cluster.settle()
    let client = cluster.nodes[0].connect()
    var number = 0
    func put(_ query: String = "") {
      client.send(request("PUT", "/\(cluster.key(of: 0, number, prefix: "e"))\(query)", [], bytes(8_000, number)))
      number += 1
      cluster.settle()
      if number % 20 == 0 { cluster.advance(10) }
    }
    func evicted() -> Int { cluster.nodes[0].cores[0].shard.store.evictedTotal }
    while evicted() == 0 && number < 4_000 { put() }
    let (kept, before) = (cluster.nodes[0].keys, evicted())
    #expect(kept > 1_000 && client.takeAnswers().allSatisfy { $0.status == 201 })
    cluster.hold(0, 1)
    for _ in 0..<40 { put("?w=1") }
    cluster.advance(100)
    #expect(client.takeAnswers().allSatisfy { $0.status == 201 })
    #expect(evicted() - before < 200, "of \(kept)")
    // What the copy has no room for at once is sent again when it has evicted, or the owner has.
    cluster.hold(0, 1, false)
    for _ in 0..<10 {
      cluster.advance(1_000)
      for _ in 0..<40 { put() }
    }
    cluster.advance(5_000)
    let answers = client.takeAnswers()
    #expect(answers.count == 400 && answers.allSatisfy { $0.status == 201 } && cluster.nodes[0].keys > kept / 2)
    cluster.checkAtRest()
  }

  @Test("an owner keeps less for a copy that is short of memory, but not for a write that it refuses")
  func waitsForShortCopy() {
    let cluster = TestCluster(2, factor: 2, eviction: .lru)
    cluster.settle()
    let client = cluster.nodes[0].connect()
    let keys = neighbours(of: cluster.key(of: 0), 10, in: cluster)
    for key in keys { client.send(request("PUT", "/\(key)", [], bytes(500))) }
    cluster.settle()
    #expect(client.takeAnswers().map(\.status) == Array(repeating: 201, count: 10))
    let part = cluster.nodes[0].partition(of: keys[0])
    let bound = cluster.nodes[0].cores[0].shard.store.evictionBound
    cluster.nodes[0].cores[0].replicator.state.parts![part].owner!.followers[0].isShort = true
    client.send(request("PUT", "/\(keys[0])?w=9", [], bytes(500)))
    cluster.settle()
    #expect(client.takeAnswers().map(\.status) == [503] && cluster.nodes[0].cores[0].shard.store.evictionBound == bound)
    #expect(cluster.nodes[0].cores[0].shard.store.evictedTotal == 0)
    client.send(request("PUT", "/\(keys[0])", [], bytes(500)))
    cluster.settle()
    #expect(client.takeAnswers().isEmpty && cluster.nodes[0].cores[0].shard.store.evictionBound < bound)
    cluster.nodes[0].cores[0].replicator.state.parts![part].owner!.followers[0].isShort = false
    cluster.advance(200)
    let answers = client.takeAnswers()
    // The key itself may have been let go meanwhile.
    #expect(answers.count == 1 && answers.allSatisfy { $0.status == 200 || $0.status == 201 })
  }

  @Test("a copy lets go of what was replaced once all rests")
  func resting() {
    let cluster = TestCluster(3, factor: 3)
    cluster.settle()
    let client = cluster.nodes[0].connect()
    for round in 0..<2 {
      for number in 0..<30 { client.send(request("PUT", "/k\(number)", [], bytes(400, round))) }
      cluster.settle()
    }
    #expect(client.takeAnswers().map(\.status) == Array(repeating: 201, count: 30) + Array(repeating: 200, count: 30))
    #expect(cluster.nodes.map { $0.cores[0].shard.store.victimBytes }.allSatisfy { $0 > 0 })
    cluster.advance(1_000)
    #expect(cluster.nodes.allSatisfy { $0.cores[0].shard.store.victimBytes == 0 })
    let settled = cluster.nodes.map { $0.cores[0].replicator.state.parts![5].owner?.isSettled(last: .none) }
    #expect(!settled.contains(false))
    cluster.checkAtRest()
  }

  @Test("a log ends where its replica says, also where memory ended behind records that were cleaned away")
  func fallsShort() {
    let cluster = TestCluster(2, factor: 2)
    cluster.settle()
    let key = cluster.key(of: 0)
    let client = cluster.nodes[0].connect()
    client.send(request("PUT", "/\(key)", body: "v"))
    cluster.settle()
    let part = cluster.nodes[1].partition(of: key)
    let id = PartitionID(UInt16(part))
    cluster.nodes[1].turn(0) { core in
      let replica = core.replicator.state.parts![part].replica
      let end = Offset(replica.last.rawValue + 5)
      let message = ReplicationMessage.append(first: replica.last.next, end: end, committed: replica.last)
      let action = core.replicator.state[part].receive(
        message, replica.streamEpoch, stream: replica.stream, from: replica.source!
      ) { _ in Issue.record("a follower has no waiters") }
      #expect(action == .append)
      core.replicator.fallShort(of: end, part, .full, &core.shard)
      #expect(core.replicator.state.parts![part].replica.last == end.previous)
      #expect(core.shard.store.nextOffset(of: id) == end)
    }
  }

  @Test("a start that comes for a stream that goes on changes nothing: a copied log stays one")
  func startAgain() throws {
    let cluster = TestCluster(3, factor: 3)
    cluster.settle()
    let node = cluster.nodes[1]
    let part = (0..<partitionCount).first { node.cores[0].replicator.state.parts![$0].replica.isStarted }!
    let replica = node.cores[0].replicator.state.parts![part].replica
    let id = PartitionID(UInt16(part))
    // As if the owner hadn't told which removals are gone.
    node.cores[0].shard.store.beginStream(id, isCopy: true)
    for (epoch, stream) in [(replica.streamEpoch, replica.stream), (replica.streamEpoch, replica.stream + 1)] {
      let start = ReplicationMessage.start(resets: false, next: Offset(7), replica.history)
      var copy = node.cores[0].replicator.state[part]
      let action = copy.receive(start, epoch, stream: stream, from: replica.source!) { _ in }
      #expect(action == .nothing)
      var writer = SectionWriter(capacity: 4096)
      let epochs = replica.history.entries.map { (epoch: $0.epoch, first: $0.first) }
      writer.start(id, epoch, stream: stream, resets: false, next: Offset(7), epochs: epochs)
      let head = FrameLayout.headCount
      var cursor = try SectionCursor(UnsafeRawBufferPointer(start: writer.base + head, count: writer.count - head))
      let section = cursor.take()!
      node.turn(0) { $0.replicator.apply(section, from: replica.source!, &$0.shard, &$0.keyspace.results) }
      _ = consume writer  // the section points into it
      #expect(
        node.cores[0].shard.store.partition(id).pointee.isCopy
          && node.cores[0].replicator.state.parts![part].replica.isStarted)
    }
  }

  @Test("nothing follows a result that was lost between cores until its owner begins anew")
  func lostResult() throws {
    var limits = TestNode.limits
    limits.linkBytes = 100
    let node = TestNode(cores: 2, limits: limits)
    var writer = SectionWriter(capacity: 4096)
    let id = PartitionID(UInt16(partitionCount - 1))
    writer.open(id, Epoch(1), stream: 1)
    Array("k".utf8).withUnsafeBytes {
      writer.result(
        id, Epoch(1), stream: 1, offset: Offset(1), fingerprint: 1, time: 1, status: 201, key: $0, value: $0)
    }
    writer.cover(from: Offset(1), to: Offset(1), id, Epoch(1), stream: 1, committed: .none)
    let head = FrameLayout.headCount
    var cursor = try SectionCursor(UnsafeRawBufferPointer(start: writer.base + head, count: writer.count - head))
    let (open, result, append) = (cursor.take()!, cursor.take()!, cursor.take()!)
    var passed: [[Bool]] = []
    node.turn(0) { core in
      func pass(_ sections: SectionView..., in core: inout Core) {
        passed.append(sections.map { core.replicator.mayPass($0, to: 1, &core.shard) })
      }
      pass(result, append, in: &core)
      _ = core.shard.outboxes[1].begin(.release, 200)
      pass(result, in: &core)
      core.shard.outboxes[1].removeFirst(core.shard.outboxes[1].count)
      pass(append, result, open, result, append, in: &core)
    }
    #expect(passed == [[true, true], [false], [false, false, true, true, true]])
  }
}
