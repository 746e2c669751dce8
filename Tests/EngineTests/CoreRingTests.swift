import Testing

@testable import EngineTestSupport
@testable import Topology
@testable import Wire

/// What clients are told of the nodes and of what these own.
@Suite struct CoreRingTests {
  /// Asks for the ring, or for one after the version that is `known`, for up to so many milliseconds.
  private func ask(_ client: FrameClient, known: UInt64 = 0, timeout: UInt32 = 0) {
    var terms = OperationTerms()
    terms.range = FrameRange(from: known)
    terms.concern = FrameConcern(timeout: timeout)
    client.send(FrameClient.Step(operation: .readRing, answer: .reply, key: "-", terms: terms))
  }

  private func ring(_ client: FrameClient) -> RingPage? {
    guard case .reply(_, _, 200, let body)? = client.take().first else { return nil }
    return body.withUnsafeBytes { RingPage($0) }
  }

  @Test("any node tells who the nodes are and who owns each partition", arguments: [1, 3])
  func tells(cores: Int) throws {
    let cluster = TestCluster(3, cores: cores)
    cluster.own(7, nil)
    cluster.publish()
    for node in 0..<3 {
      let client = FrameClient(cluster.nodes[node])
      ask(client)
      cluster.settle()
      let page = try #require(ring(client))
      #expect(page.cluster == cluster.topology.cluster && page.version == cluster.topology.version)
      #expect(page.nodes.map(\.name) == ["n0", "n1", "n2"].map { Array($0.utf8) })
      #expect(page.nodes[1].address == PeerAddress(v4: 0x7F00_0001, port: 1001))
      #expect(page.owners[8] == 2 && page.owners[7] == RingPage.nobody)
      #expect(page.bytes.withUnsafeBytes { RingPage($0) } == page)
    }
    cluster.checkAtRest()
  }

  @Test("who knows the ring hears of the next one, or after a while that there is none")
  func waits() throws {
    let cluster = TestCluster(2, cores: 2)
    let client = FrameClient(cluster.nodes[1])
    let known = cluster.topology.version
    ask(client, known: known, timeout: 1000)
    cluster.advance(500)
    #expect(client.take().isEmpty)
    cluster.own(7, 0)
    cluster.publish()
    cluster.settle()
    let page = try #require(ring(client))
    #expect(page.owners[7] == 0 && page.version > known)

    ask(client, known: page.version, timeout: 1000)
    cluster.advance(1100)
    let late = try #require(ring(client))
    #expect(late.version == page.version && late.owners.isEmpty && late.nodes.isEmpty)

    // Whoever goes meanwhile is forgotten.
    for _ in 0..<200 { ask(client, known: page.version, timeout: 1000) }
    cluster.settle()
    client.client.reset()
    cluster.advance(2000)
    cluster.publish()
    cluster.checkAtRest()
  }

  @Test("a node without others owns all")
  func alone() throws {
    let node = TestNode()
    let client = FrameClient(node)
    ask(client)
    node.settle()
    let page = try #require(ring(client))
    #expect(page.nodes.count == 1 && page.nodes[0].id == client.welcome?.sender)
    #expect(page.owners.allSatisfy { $0 == 0 })
  }

  @Test("bytes that aren't a ring are none")
  func damaged() {
    var page = RingPage(cluster: .none, version: 3)
    page.nodes = [RingPage.Node(id: UniqueID(high: 1, low: 2), address: .none, name: Array("n".utf8))]
    page.owners = [UInt16](repeating: 0, count: partitionCount)
    let bytes = page.bytes
    for count in 0..<bytes.count { #expect(bytes[..<count].withUnsafeBytes { RingPage($0) } == nil) }
    var other = bytes
    other[bytes.count - 2] = 1
    #expect(other.withUnsafeBytes { RingPage($0) } == nil)
  }
}
