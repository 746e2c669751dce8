import Testing

@testable import Engine
@testable import EngineTestSupport

@Suite("A large value for a full cache")
struct LargeUploadTests {
  private let node = TestNode(memory: 16 << 20, eviction: .lru)
  private let value = bytes(3 << 20)

  init() {
    let client = node.connect()
    for first in stride(from: 0, to: 9_000, by: 100) {
      client.send((first..<first + 100).flatMap { request("PUT", "/k\($0)", [], bytes(2_000)) })
      node.settle()
      _ = client.takeAnswers()
    }
  }

  private var evicted: Int { Int(node.cores[0].shard.store.evictedTotal) }

  /// Sends the head and the body of a put separately, as a socket delivers them.
  private func upload(_ target: String) -> TestClient {
    let (client, bytes) = (node.connect(), request("PUT", target, [], value))
    client.send(bytes[..<1_000])
    client.send(bytes[1_000...])
    return client
  }

  @Test("evicts little in each turn, and is then stored", arguments: [false, true])
  func slices(inFrames: Bool) {
    if inFrames {
      let client = FrameClient(node)
      client.client.send(client.long("large", value))
    } else {
      _ = upload("/large")
    }
    let steps = (0..<300).map { _ in
      let before = evicted
      node.turn(0)
      return evicted - before
    }
    node.settle()
    #expect(steps.reduce(0, +) > 1_000 && steps.max()! < 300)
    #expect(node.ask("GET", "/large").body == value)
    node.checkAtRest()
  }

  @Test("keeps no memory after its client has gone, and the next one proceeds")
  func abandoned() {
    let (first, second) = (upload("/first"), upload("/second"))
    for _ in 0..<5 { node.turn(0) }
    let gathered = node.cores[0].shard.store.gatheredPages
    first.reset()
    node.settle()
    let left = node.cores[0].shard.store.gatheredPages
    #expect(gathered > 0 && left == 0 && second.takeAnswers().map(\.status) == [201])
    node.checkAtRest()
  }

  enum Encoding: CaseIterable { case plain, chunked, frames }

  /// Starts an upload of 400 kB, and stops before its end.
  private func stall(_ key: String, _ encoding: Encoding, on node: TestNode) -> TestClient {
    let part = bytes(400_000)
    if encoding == .frames {
      let client = FrameClient(node)
      client.client.send(client.long(key, part).prefix(1_000))
      return client.client
    }
    let client = node.connect()
    if encoding == .plain {
      client.send(request("PUT", "/" + key, [], part).prefix(1_000))
    } else {
      client.send(request("PUT", "/" + key, ["Transfer-Encoding: chunked"]) + Array("61a80\r\n".utf8))
      client.send(part)
    }
    return client
  }

  enum Contents: CaseIterable { case evictable, halfProtected, oneProtectedKey }

  @Test("leaves room for other keys, however many uploads stall", arguments: Encoding.allCases, Contents.allCases)
  func stalled(encoding: Encoding, contents: Contents) {
    let node = contents == .oneProtectedKey ? TestNode(memory: 16 << 20, eviction: .lru) : node
    let protectedKeys = contents == .halfProtected ? 400 : 1
    #expect(node.ask("PATCH", "/v1/maps/kept", body: #"{"evict":false}"#).status < 300)
    let text = String(repeating: "v", count: 20_000)
    for number in 0..<protectedKeys { #expect(node.ask("PUT", "/v1/maps/kept/\(number)", body: text).status == 201) }
    node.advance(1_000)
    let clients = (0..<100).map { stall("slow\($0)", encoding, on: node) }
    for _ in 0..<200 { node.advance(100) }
    #expect((0..<20).allSatisfy { node.ask("PUT", "/new\($0)", body: text).status == 201 })
    #expect((0..<20).count { node.ask("GET", "/new\($0)").status == 200 } > 10)
    if encoding != .frames { #expect(Set(clients.flatMap { $0.takeAnswers() }.map(\.status)) == [503]) }
    for client in clients where client.isOpen { client.reset() }
    node.settle()
    node.checkAtRest()
  }
}
