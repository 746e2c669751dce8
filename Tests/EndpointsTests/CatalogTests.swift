import Testing

@testable import ClusterTestSupport
@testable import ControlPlane
@testable import Endpoints
@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("Lists of maps and logs")
struct CatalogTests {
  private func get(_ cluster: TestCluster, _ node: Int, _ target: String, waiting milliseconds: Int = 10) -> String {
    let client = cluster.nodes[node].connect()
    client.send(request("GET", target))
    cluster.advance(milliseconds)
    defer { client.reset() }
    return client.takeAnswers().first?.text ?? "no response"
  }

  private func fill(_ cluster: TestCluster, keys: Int) {
    let client = cluster.nodes[0].connect()
    for number in 0..<keys { client.send(request("PUT", "/v1/maps/m/k\(number)?w=all", body: "x")) }
    cluster.advance(50)
    #expect(client.takeAnswers().map(\.status) == Array(repeating: 201, count: keys))
    client.reset()
  }

  @Test("nodes with different numbers of cores count each key once")
  func coreCounts() {
    let cluster = TestCluster(3, coreCounts: [1, 2, 3], factor: 3)
    cluster.advance(200)
    fill(cluster, keys: 60)
    for node in 0..<3 { #expect(get(cluster, node, "/v1/maps").contains(#""name":"m","keys":60,"#)) }
    cluster.checkAtRest()
  }

  @Test("other replicas are counted if an owner is dead or doesn't reply", arguments: [true, false])
  func lostOwner(isDead: Bool) {
    let cluster = TestCluster(4, factor: 3)
    cluster.advance(200)
    fill(cluster, keys: 60)
    if isDead { cluster.kill(1) } else { cluster.hold(0, 1) }
    let text = get(cluster, 0, "/v1/maps", waiting: 1_500)
    #expect(text.contains(#""name":"m","keys":60,"#) && text.contains(#""warnings":[]"#))
  }

  @Test("while a node of 0.2.0 is a member, the lists are refused")
  func olderMember() {
    var group = ControlGroup()
    for level in [2, 1, 2] { group.start(level: UInt8(level)) }
    #expect(group.run { $0.active().count == 3 })
    let node = TestNode()
    node.adopt(ClusterView(group.nodes[0]))
    for target in ["/v1/maps", "/v1/logs"] {
      let answer = node.ask("GET", target)
      #expect(answer.status == 503 && answer.text.contains("requires version 0.3.0 or later"))
    }
  }

  @Test("counts beyond the capacity are never too high, and become exact again")
  func capacity() {
    var counts = MapCounts(partitions: 2, capacity: 1)
    let names = Array("ab".utf8)
    names.withUnsafeBytes { names in
      let (a, b) = (UnsafeRawBufferPointer(rebasing: names[..<1]), UnsafeRawBufferPointer(rebasing: names[1...]))
      func number(_ name: UnsafeRawBufferPointer) -> UInt64 { MapIndex.number(name.baseAddress!, 1) }
      var states: [[Int]] = []
      func record() {
        states.append([
          counts.keys(of: a, partition: 1), counts.keys(of: b, partition: 1), counts.untrackedKeys(partition: 1),
        ])
      }
      for name in [a, b] { counts.add(name, number: number(name), partition: 1) }
      record()
      counts.remove(a, partition: 1)
      counts.add(b, number: number(b), partition: 1)
      record()
      for _ in 0..<2 { counts.remove(b, partition: 1) }
      record()
      for partition in 0..<2 { counts.add(a, number: number(a), partition: partition) }
      counts.clear(partition: 1)
      record()
      #expect(states == [[1, 0, 1], [0, 1, 1], [0, 0, 0], [0, 0, 0]])
      let (kept, maps) = (counts.keys(of: a, partition: 0), counts.entries.count)
      #expect(kept == 1 && maps == 1)
    }
  }

  @Test("a page ends where any summary was truncated")
  func truncation() {
    func summary(_ names: [String], isTruncated: Bool) -> Summary {
      var summary = Summary(node: .none, end: partitionCount, isTruncated: isTruncated)
      summary.entries = names.map { Summary.Entry(name: Array($0.utf8), values: [1]) }
      return summary
    }
    let parts = [summary(["a", "b", "c"], isTruncated: false), summary(["b"], isTruncated: true)]
    for order in [parts, parts.reversed()] {
      var page = CatalogPage(limit: 10)
      for part in order { page.add(part) }
      let text = String(decoding: page.mapsText([]), as: UTF8.self)
      #expect(text.contains(#""name":"b","keys":2"#) && text.contains(#""next":"b""#) && !text.contains(#""c""#))
    }
  }

  @Test("requests and summaries survive encoding, and truncated bytes never decode to the same")
  func encoding() throws {
    var request = SummaryRequest(subject: .logs, limit: 7, after: [97], prefixes: [[], [98, 99]])
    request.partitions.remove(9)
    var summary = Summary(node: NodeID(high: 1, low: 2), end: 512, staleness: .replica, hasUntrackedKeys: true)
    summary.covered.insert(511)
    summary.entries = [Summary.Entry(name: [97], values: [1, .max])]
    #expect(try request.bytes.withUnsafeBytes { try SummaryRequest(decoding: $0) } == request)
    #expect(try summary.bytes.withUnsafeBytes { try Summary(decoding: $0) } == summary)
    for count in request.bytes.indices {
      #expect(request.bytes[..<count].withUnsafeBytes { try? SummaryRequest(decoding: $0) } != request)
    }
    for count in summary.bytes.indices {
      #expect(summary.bytes[..<count].withUnsafeBytes { try? Summary(decoding: $0) } != summary)
    }
  }
}
