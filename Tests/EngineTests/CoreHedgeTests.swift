import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import Wire

@Suite("Records that one follower gets at once, and the others a moment later")
struct CoreHedgeTests {
  /// Three nodes that hold everything, of which a client asks the first, and the names of its keys.
  private struct Three {
    let cluster: TestCluster
    let client: TestClient

    init(cores: Int = 1) {
      cluster = TestCluster(3, cores: cores, seed: cores == 1 ? nil : 3, factor: 3)
      cluster.settle()
      client = cluster.nodes[0].connect()
      cluster.advance(5)
    }

    /// A write of many, or one that comes alone.
    func put(_ number: Int, _ query: String = "", isAlone: Bool = false) {
      if !isAlone { cluster.keepBusy(0) }
      client.send(request("PUT", "/\(cluster.key(of: 0, number))\(query)", body: "v"))
      cluster.settle()
    }

    /// The other nodes that hold so many keys.
    func holders(of count: Int) -> [Int] { [1, 2].filter { cluster.nodes[$0].keys == count } }
  }

  @Test("a majority is the owner and one follower: the other's frame waits, and takes what comes meanwhile")
  func later() {
    let three = Three()
    for number in 0..<5 {
      three.put(number)
      #expect(three.client.takeAnswers().map(\.status) == [201])
    }
    #expect(three.holders(of: 5).count == 1 && three.holders(of: 0).count == 1)
    three.cluster.advance(2)
    #expect(three.holders(of: 5) == [1, 2])
    three.cluster.checkAtRest()
  }

  @Test("all copies of a quiet cluster get each record at once")
  func quiet() {
    let three = Three()
    for number in 0..<3 {
      three.put(number, isAlone: true)
      #expect(three.holders(of: number + 1) == [1, 2])
      three.cluster.advance(2)
    }
    three.cluster.checkAtRest()
  }

  @Test("a write that one copy is enough for is on one at once; one that needs all is on all", arguments: ["1", "all"])
  func others(concern: String) {
    let three = Three()
    three.put(0, "?w=\(concern)")
    #expect(three.client.takeAnswers().map(\.status) == [201])
    #expect(three.holders(of: 1).count == (concern == "all" ? 2 : 1))
    three.cluster.checkAtRest()
  }

  @Test("a follower that says nothing costs one write a moment; then the other one is first")
  func silent() throws {
    let three = Three()
    three.put(0)
    #expect(three.client.takeAnswers().map(\.status) == [201])
    let first = try #require(three.holders(of: 1).first)
    three.cluster.advance(2)
    three.cluster.hold(0, first)
    three.put(1)
    #expect(three.client.takeAnswers().isEmpty)
    three.cluster.advance(2)
    #expect(three.client.takeAnswers().map(\.status) == [201] && three.holders(of: 2) == [3 - first])
    for number in 2..<5 {
      three.put(number)
      #expect(three.client.takeAnswers().map(\.status) == [201])
    }
    three.cluster.hold(0, first, false)
    three.cluster.advance(5)
    #expect(three.holders(of: 5) == [1, 2])
    three.cluster.checkAtRest()
  }

  @Test("a node that sent a write on has the record at once", arguments: ["", "?w=1"], [1, 2])
  func source(query: String, cores: Int) {
    let three = Three(cores: cores)
    for (count, node) in [1, 2, 1, 1, 2].enumerated() {
      let client = three.cluster.nodes[node].connect()
      client.send(request("PUT", "/\(three.cluster.key(of: 0, count))\(query)", body: "v"))
      three.cluster.settle()
      #expect(client.takeAnswers().map(\.status) == [201])
      #expect(three.holders(of: count + 1).contains(node))
      three.cluster.advance(2)
    }
    three.cluster.checkAtRest()
  }
}
