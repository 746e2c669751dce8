import Testing

@testable import Engine
@testable import EngineTestSupport

@Suite struct LinkCorkTests {
  /// Sends a PUT to node 0 in each turn. Returns the frames that each turn has sent.
  private func framesSent(owner: Int, hasMoreInput: [Bool]) -> [UInt64] {
    let cluster = TestCluster(2, factor: 2)
    cluster.settle()
    cluster.advance(100)
    let (node, client) = (cluster.nodes[0], cluster.nodes[0].connect())
    let sent = hasMoreInput.enumerated().map { number, hasMore in
      let before = node.cores[0].shard.metrics.value(.framesSent)
      node.hasMoreInput = hasMore
      client.send(request("PUT", "/" + cluster.key(of: owner, number), body: "v"))
      node.turn(0)
      return node.cores[0].shard.metrics.value(.framesSent) - before
    }
    // No time passes, so a held frame must ask for its turn at once.
    cluster.settle()
    #expect(client.takeAnswers().map(\.status) == hasMoreInput.map { _ in 201 })
    return sent
  }

  @Test("records and relayed writes share a frame with those of waiting input", arguments: [0, 1])
  func batching(owner: Int) {
    #expect(framesSent(owner: owner, hasMoreInput: [false, false]) == [1, 1])
    #expect(framesSent(owner: owner, hasMoreInput: [true, false]) == [0, 1])
  }

  @Test("endless input delays a frame by two turns at most", arguments: [0, 1])
  func bound(owner: Int) {
    let sent = framesSent(owner: owner, hasMoreInput: Array(repeating: true, count: 7))
    #expect(sent == [0, 0, 1, 0, 0, 1, 0])
  }
}
