import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport

@Suite("Memory pressure") struct MemoryPressureTests {
  private static let memory: Int = 64 << 20
  private static let critical: MemoryPressure = MemoryPressure(resident: 1 << 30, memory: memory)
  private static let normal: MemoryPressure = MemoryPressure(resident: 0, memory: memory)
  private static let read: String = #"{"op":"get","key":"k"}"#

  private func makeNode() -> TestNode {
    var limits: Limits = TestNode.limits
    limits.connections = 1000
    return TestNode(limits: limits, memory: Self.memory)
  }

  private func connect(_ count: Int, to node: TestNode, sending bytes: some Collection<UInt8>) -> [TestClient] {
    let clients: [TestClient] = (0..<count).map { _ in node.connect() }
    for client in clients where !bytes.isEmpty { client.send(Array(bytes)) }
    node.settle()
    return clients
  }

  @Test("both levels begin below the bound, and data alone reaches neither", arguments: [16, 128, 4096, 1 << 18])
  func levels(mebibytes: Int) {
    let memory: Int = mebibytes << 20
    let bound: Int = memory + memory * 15 / 100 + 64 << 20
    #expect(MemoryPressure(resident: bound - 16 << 20, memory: memory).level == .critical)
    #expect(MemoryPressure(resident: memory + memory / 7 + 40 << 20, memory: memory).level == .high)
    #expect(MemoryPressure(resident: memory + memory / 16 + 32 << 20, memory: memory).level == .normal)
  }

  @Test("the longest stalled uploads get 503, and the others keep an allowance")
  func uploads() {
    let node: TestNode = makeNode()
    let upload: [UInt8] = request("PUT", "/k", [], [UInt8](repeating: 1, count: 30_000))
    let idle: [TestClient] = connect(5, to: node, sending: [UInt8]())
    let old: [TestClient] = connect(300, to: node, sending: upload.dropLast())
    node.advance(100)
    let recent: [TestClient] = connect(200, to: node, sending: upload.dropLast())
    node.turn(0) { $0.relieve(Self.critical) }
    node.settle()
    let kept: Int = node.cores[0].configuration.plan.minimum(of: .clients) / 30_000
    #expect(old.flatMap { $0.takeAnswers().map(\.status) } == Array(repeating: 503, count: 500 - kept))
    for client in recent { client.send(upload.suffix(1)) }
    node.settle()
    #expect(recent.flatMap { $0.takeAnswers() }.count { $0.status < 300 } == recent.count)
    #expect(idle.allSatisfy { $0.isOpen && $0.received.isEmpty })
    for client in old where client.isOpen { client.reset() }
    node.settle()
  }

  enum Holder: CaseIterable { case pipeline, batch, upload }

  /// What each of 12 clients sends, so that the node holds about a megabyte for it.
  private func requests(of holder: Holder) -> [UInt8] {
    switch holder {
    case .pipeline: Array(Array(repeating: request("GET", "/k"), count: 400).joined())
    case .batch:
      request(
        "POST", "/v1/batch", [], Array("[\(Array(repeating: Self.read, count: 300).joined(separator: ","))]".utf8))
    case .upload: Array(request("POST", "/v1/batch", [], [UInt8](repeating: 32, count: 1_000_000)).dropLast(2))
    }
  }

  private func connectHolders(_ holder: Holder, to node: TestNode) -> [TestClient] {
    #expect(node.ask("PUT", "/k", body: String(repeating: "v", count: 3000)).status == 201)
    let clients: [TestClient] = connect(12, to: node, sending: [UInt8]())
    for client in clients {
      client.holdsSends = holder != .upload
      client.send(requests(of: holder))
      node.settle()
    }
    return clients
  }

  /// Whether the clients are back at their allowance after the node was so many mebibytes above the critical level.
  private func reclaims(_ node: TestNode, atExcess mebibytes: Int) -> Bool {
    let resident: Int = MemoryPressure.criticalBytes(memory: Self.memory) + mebibytes << 20
    node.turn(0) { $0.relieve(MemoryPressure(resident: resident, memory: Self.memory)) }
    node.settle()
    let chunks: Int = node.cores[0].connections.chunks.used
    let held: Int = node.cores[0].connections.memory.buffers.bytes + chunks * Chunk.pageCount
    return held <= node.cores[0].configuration.plan.minimum(of: .clients)
  }

  private func disconnect(_ clients: [TestClient], from node: TestNode) {
    for client in clients where !client.isGone { client.reset() }
    node.settle()
  }

  @Test("an emergency takes back the large buffers of stalled clients", arguments: Holder.allCases)
  func stalledHolders(holder: Holder) {
    let node: TestNode = makeNode()
    let clients: [TestClient] = connectHolders(holder, to: node)
    #expect(!reclaims(node, atExcess: 8), "they have not stalled yet")
    node.advance(300)
    #expect(!reclaims(node, atExcess: 1) && clients.allSatisfy { $0.isOpen })
    #expect(reclaims(node, atExcess: 8) && clients.contains { $0.isOpen })
    disconnect(clients, from: node)
  }

  @Test("clients that make progress keep their large buffers until the last resort", arguments: Holder.allCases)
  func activeHolders(holder: Holder) {
    let node: TestNode = makeNode()
    let clients: [TestClient] = connectHolders(holder, to: node)
    node.advance(300)
    if holder == .upload { for client in clients { client.send(" ") } }
    node.settle()
    node.turn(0) {
      $0.connections.creditSendProgress(now: $0.monotonicMilliseconds, node.limits, isEmergency: true) { _ in 30 }
    }
    #expect(!reclaims(node, atExcess: 8) && clients.allSatisfy { $0.isOpen })
    #expect(reclaims(node, atExcess: 12))
    disconnect(clients, from: node)
  }

  @Test("further long polls are refused while it lasts, and those that wait are served")
  func longPolls() {
    let node: TestNode = makeNode()
    let poll: [UInt8] = request("GET", "/k?wait=30s")
    let waiting: [TestClient] = connect(300, to: node, sending: poll)
    node.turn(0) { $0.relieve(Self.critical) }
    #expect(node.ask("GET", "/k?wait=30s").status == 503 && node.ask("GET", "/v1/watch").status == 503)
    node.turn(0) { $0.relieve(Self.normal) }
    let later: [TestClient] = connect(1, to: node, sending: poll)
    #expect(node.ask("PUT", "/k", body: "v").status == 201)
    #expect((waiting + later).flatMap { $0.takeAnswers().map(\.status) } == Array(repeating: 200, count: 301))
  }

  @Test("an evicted pipeline gets its pending responses, and then 503")
  func pipelines() {
    var limits: Limits = TestNode.limits
    (limits.connections, limits.pipelinedRequests) = (1000, 1)
    let node: TestNode = TestNode(limits: limits, memory: Self.memory)
    let write: [UInt8] = request("PUT", "/other", [], [UInt8](repeating: 1, count: 30_000))
    let clients: [TestClient] = connect(300, to: node, sending: request("GET", "/k?wait=30s"))
    for client in clients { client.send(write) }
    node.settle()
    node.turn(0) { $0.relieve(Self.critical) }
    #expect(node.ask("PUT", "/k", body: "v").status == 201)
    let statuses: [[Int]] = clients.map { $0.takeAnswers().map { Int($0.status) } }
    #expect(Set(statuses) == [[200, 201], [200, 200], [200, 503]])
    #expect(clients.allSatisfy { !$0.wasAborted })
  }

  @Test("slabs are freed although others are in use")
  func slabs() {
    var pool: ChunkPool = ChunkPool()
    let chunks: [UnsafeMutablePointer<Chunk>] = (0..<160).map { _ in pool.take() }
    let slab: Int = pool.footprint / 10
    for (index, chunk) in chunks.enumerated() where index != 3 && index != 100 { pool.give(chunk) }
    pool.releaseFreeSlabs()
    let reused: Set<UnsafeMutablePointer<Chunk>> = Set((0..<30).map { _ in pool.take() } + [chunks[3], chunks[100]])
    let footprint: Int = pool.footprint
    #expect(footprint == 2 * slab && reused == Set(chunks[0..<16] + chunks[96..<112]))
  }
}
