import Testing

@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Wire

/// Tokens at the engine's own door: what the tests of the real binary can't see or bring about.
@Suite("Access")
struct CoreAccessTests {
  private static let hash = BeaconKey { bytes in
    BeaconCode(
      first: xxh3(bytes.baseAddress, count: bytes.count, seed: 1),
      last: xxh3(bytes.baseAddress, count: bytes.count, seed: 2))
  }

  private static func table(_ tokens: (String, AccessRole, [String])...) -> AccessTable {
    AccessTable(
      tokens.map { AccessTable.Token(text: Array($0.0.utf8), role: $0.1, prefixes: $0.2.map { Array($0.utf8) }) },
      hash: hash)
  }

  private static func adopt(_ table: AccessTable, _ node: TestNode) {
    for core in 0..<node.count { node.turn(core) { $0.adopt(table) } }
    node.settle()
  }

  @Test("a head that was repeated under a token that is gone is refused, also within one turn", arguments: [1, 3])
  func templates(cores: Int) {
    let node = TestNode(cores: cores)
    Self.adopt(Self.table(("good", .write, [])), node)
    let key = node.key(on: 0)
    let bearer = "Authorization: Bearer good"
    for _ in 0..<4 {
      #expect(node.ask("PUT", "/\(key)", bearer, body: "1").status < 300)
      #expect(node.ask("GET", "/\(key)", bearer).status == 200)
    }
    #expect(node.ask("GET", "/\(key)").status == 401)
    Self.adopt(Self.table(("better", .write, [])), node)
    #expect(node.ask("GET", "/\(key)", bearer).status == 401)
    #expect(node.ask("PUT", "/\(key)", bearer, body: "2").status == 401)
    #expect(node.ask("GET", "/\(key)", "Authorization: Bearer better").status == 200)
    #expect(node.cores[0].checkInvariants() == nil)
  }

  @Test("a session is valid at any node with its token until it expires, also if its head is repeated")
  func session() {
    let nodes = [TestNode(), TestNode()]
    let token = AccessTable.Token(text: Array("good".utf8), role: .write, sessionKey: Self.hash)
    for node in nodes { Self.adopt(AccessTable([token], hash: Self.hash), node) }
    let field = nodes[0].ask("POST", "/v1/session", "Authorization: Bearer good", body: "")["set-cookie"] ?? ""
    let cookie = "Cookie: \(field.prefix { $0 != ";" })"
    func statuses() -> Set<Int> {
      let calls = [("PUT", "/k"), ("POST", "/v1/logs/l")].flatMap { repeatElement($0, count: 4) }
      return Set(calls.map { nodes[1].ask($0, $1, cookie, body: "1").status })
    }
    #expect(statuses() == [200, 201])
    nodes[1].advance(.init(Session.lifetime))
    #expect(statuses() == [401])
  }

  @Test("what needs no token teaches no short way to keys")
  func openPaths() {
    let node = TestNode()
    Self.adopt(Self.table(("good", .admin, []), ("some", .admin, ["shop"])), node)
    #expect(node.ask("PUT", "/k", "Authorization: Bearer good", body: "1").status == 201)
    for _ in 0..<9 {
      #expect(node.ask("GET", "/livez").status == 200)
      #expect(node.ask("GET", "/k").status == 401)
      #expect(node.ask("GET", "/v1/maps/shop/k", "Authorization: Bearer some").status == 404)
      #expect(node.ask("GET", "/k", "Authorization: Bearer some").status == 403)
    }
  }

  @Test("of all codes the one that fits is found")
  func find() {
    let names = (0..<50).map { "token-\($0)" }
    let table = AccessTable(
      names.map { AccessTable.Token(text: Array($0.utf8), role: .read, prefixes: [Array($0.utf8)]) }, hash: Self.hash)
    for name in names {
      let grant = Array(name.utf8).withUnsafeBytes { table.grant(for: $0) }
      #expect(grant?.prefixes == [Array(name.utf8)])
    }
    #expect(Array("token-50".utf8).withUnsafeBytes { table.grant(for: $0) } == nil)
  }

  @Test("a token includes another if it takes nothing away")
  func includes() {
    func grant(_ role: AccessRole, _ prefixes: [String]) -> AccessGrant {
      AccessGrant(
        code: BeaconCode(first: 0, last: 0), role: role, prefixes: prefixes.map { Array($0.utf8) }, sessionKey: nil)
    }
    #expect(grant(.write, []).includes(grant(.read, ["a"])))
    #expect(!grant(.read, []).includes(grant(.write, [])))
    #expect(!grant(.admin, ["a"]).includes(grant(.read, [])))
  }
}
