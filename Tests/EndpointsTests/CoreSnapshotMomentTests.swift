import Testing

@testable import Basics
@testable import ClusterTestSupport
@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Topology
@testable import Wire

@Suite("Snapshots of atomic maps")
struct CoreSnapshotMomentTests {
  /// Accounts of the map `bank` and what they have, changed by atomic batches; and every state that there was.
  private struct Bank {
    struct Account: Equatable {
      var balance: Int
      /// When it expires, in milliseconds since 1970; 0 for never.
      var expiry: UInt64
      var padding = 0
    }

    private(set) var accounts: [String: Account] = [:]
    private(set) var states: [[String: Account]] = []
    private var next = 0
    private let longest: Int

    /// - Parameter longest: bytes of the longest values.
    init(longest: Int = 900) { self.longest = longest }

    /// A batch that moves money between two accounts; now and then one of them is new, or gone, or expires.
    mutating func transfer(_ random: inout TestRandom, now: UInt64) -> String {
      accounts = accounts.filter { $0.value.expiry == 0 || $0.value.expiry > now }
      let names = random.shuffled(accounts.filter { $0.value.expiry == 0 }.keys.sorted())
      let amount = random.below(50)
      var operations: [String] = []
      change(names[0], by: -amount, &random, &operations)
      if random.chance(3) {
        // All that it has goes to a new one.
        let all = accounts.removeValue(forKey: names[1])!.balance
        operations.append("{\"op\":\"delete\",\"key\":\"\(names[1])\",\"if-match\":\"*\"}")
        change(newName(), by: all + amount, &random, &operations, condition: ",\"if-none-match\":\"*\"")
      } else {
        change(names[1], by: amount, &random, &operations)
      }
      if random.chance(8) {
        let name = newName()
        let life = UInt64(random.chance(2) ? 5 : 3_600_000)
        accounts[name] = Account(balance: 0, expiry: now + life)
        operations.append("{\"op\":\"put\",\"key\":\"\(name)\",\"value\":\"0 \",\"ttl\":\"\(life)ms\"}")
      }
      return note(operations)
    }

    /// A batch that opens accounts.
    mutating func open(_ count: Int, _ random: inout TestRandom) -> String {
      var operations: [String] = []
      for _ in 0..<count { change(newName(), by: 1000, &random, &operations) }
      return note(operations)
    }

    private mutating func newName() -> String {
      next += 1
      return "a\(next)"
    }

    private mutating func change(
      _ name: String, by amount: Int, _ random: inout TestRandom, _ operations: inout [String], condition: String = ""
    ) {
      var account = accounts[name] ?? Account(balance: 0, expiry: 0)
      account.balance += amount
      account.padding = random.below(longest)
      accounts[name] = account
      let value = "\(account.balance) " + String(repeating: "x", count: account.padding)
      operations.append("{\"op\":\"put\",\"key\":\"\(name)\",\"value\":\"\(value)\"\(condition)}")
    }

    private mutating func note(_ operations: [String]) -> String {
      states.append(accounts)
      let operations = operations.map { "{\"map\":\"bank\"," + $0.dropFirst() }
      return "[" + operations.joined(separator: ",") + "]"
    }

    /// Forgets all states but the last.
    mutating func forgetStates() { states = [accounts] }

    /// Whether these were all accounts at some moment, as far as they haven't expired since.
    func had(_ saved: [String: Account], now: UInt64) -> Bool {
      func living(_ accounts: [String: Account]) -> [String: Account] {
        accounts.filter { $0.value.expiry == 0 || $0.value.expiry > now }
      }
      let saved = living(saved)
      return states.contains { living($0) == saved }
    }
  }

  /// The accounts in a snapshot, which have short names, and of which each comes once; and how often a partition was
  /// begun anew.
  private func read(_ bytes: [UInt8]) throws -> (accounts: [String: Bank.Account], restarts: Int) {
    var accounts: [String: Bank.Account] = [:]
    try bytes.withUnsafeBytes { bytes in
      for case .records(var records) in try SnapshotReader.blocks(bytes) {
        while let record = records.next() {
          guard KeyRef.isAtomic(record.map), record.keyCount < 100 else { continue }
          let parts = record.value.split(separator: UInt8(ascii: " "), maxSplits: 1, omittingEmptySubsequences: false)
          let key = String(decoding: record.key, as: UTF8.self)
          let account = Bank.Account(
            balance: Int(String(decoding: parts[0], as: UTF8.self))!, expiry: record.expiry, padding: parts[1].count)
          #expect(accounts.updateValue(account, forKey: key) == nil, "\(key) comes twice")
        }
      }
    }
    return (accounts, restarts(bytes))
  }

  /// Blocks that say that what came before doesn't count.
  private func restarts(_ bytes: [UInt8]) -> Int {
    func word(_ at: Int) -> Int { (0..<4).reduce(0) { $0 | Int(bytes[at + $1]) << (8 * $1) } }
    var (at, count) = (SnapshotLayout.headCount, 0)
    while at < bytes.count {
      if word(at + 4) == SnapshotLayout.Kind.changes.rawValue, word(at + 16) > 0 { count += 1 }
      at += word(at)
    }
    return count
  }

  /// The body of an answer to HTTP/1.0, which ends with the connection; nil while that is open.
  private func body(_ client: TestClient) -> [UInt8]? {
    guard client.isWriteShut || client.isClosing,
      let end = client.received.firstRange(of: Array("\r\n\r\n".utf8))?.upperBound
    else { return nil }
    return Array(client.received[end...])
  }

  private var question: String { "GET /v1/snapshot HTTP/1.0\r\nHost: kvd\r\n\r\n" }

  /// So slow that much happens in a partition before all of it is read.
  private var limits: Limits {
    var limits = TestNode.limits
    limits.catchUpRate = 4 << 20
    return limits
  }

  /// A node with a filled bank.
  private func node(
    _ bank: inout Bank, _ random: inout TestRandom, cores: Int = 1, memory: Int = 64 << 20, seed: UInt64? = nil,
    mutation: ReplicationMutation? = nil
  ) -> TestNode {
    let node = TestNode(cores: cores, limits: limits, memory: memory, seed: seed, mutation: mutation)
    #expect(node.ask("PUT", "/v1/maps/bank", body: "{\"mode\":\"atomic\"}").status == 200)
    for _ in 0..<20 { apply(bank.open(10, &random), to: node) }
    bank.forgetStates()
    return node
  }

  private func apply(_ batch: String, to node: TestNode, core: Int = 0) {
    let answer = node.ask("POST", "/v1/batch?atomic=true", body: batch, core: core)
    #expect(answer.status == 200, "\(answer.text.prefix(300))")
  }

  /// A snapshot that is taken while money is moved.
  private func snapshot(
    _ node: TestNode, _ bank: inout Bank, _ random: inout TestRandom, core: Int = 0
  ) throws -> (accounts: [String: Bank.Account], restarts: Int) {
    let client = node.connect(core)
    client.send(question)
    var body: [UInt8]?
    for _ in 0..<3_000 where body == nil {
      for _ in 0..<random.below(4) { apply(bank.transfer(&random, now: node.wall), to: node, core: core) }
      node.advance(1)
      body = self.body(client)
    }
    return try read(try #require(body, "the snapshot has no end"))
  }

  @Test("an atomic map is as it was at one moment", arguments: 1...6 as ClosedRange<UInt64>, [900, 3_000])
  func moment(seed: UInt64, longest: Int) throws {
    var random = TestRandom(seed: seed)
    var bank = Bank(longest: longest)
    let cores = 1 + Int(seed % 3)
    let node = node(&bank, &random, cores: cores, seed: seed)
    let saved = try snapshot(node, &bank, &random, core: random.below(cores))
    #expect(bank.states.count > 20 && saved.restarts == 0)
    #expect(saved.accounts.values.reduce(0) { $0 + $1.balance } == 200_000)
    #expect(bank.had(saved.accounts, now: node.wall))
    node.checkAtRest()
  }

  @Test("a snapshot without the changes meanwhile is found")
  func planted() throws {
    var found = 0
    for seed in 1...4 as ClosedRange<UInt64> {
      var random = TestRandom(seed: seed)
      var bank = Bank()
      let node = node(&bank, &random, mutation: .tearsSnapshots)
      let saved = try snapshot(node, &bank, &random)
      if !bank.had(saved.accounts, now: node.wall) { found += 1 }
    }
    #expect(found == 4)
  }

  /// Makes and removes keys with long names, so that removals take much memory.
  private func churn(_ node: TestNode, _ count: Int) {
    let client = node.connect()
    let name = String(repeating: "gone", count: 100)
    for number in 0..<count {
      client.send(request("PUT", "/v1/maps/bank/\(name)\(number)", body: ""))
      client.send(request("DELETE", "/v1/maps/bank/\(name)\(number)"))
    }
    node.settle()
    #expect(client.takeAnswers().map(\.status) == Array(repeating: [201, 204], count: count).flatMap(\.self))
    client.end()
  }

  @Test("a partition begins anew if removals are gone")
  func removals() throws {
    var random = TestRandom(seed: 1)
    var bank = Bank()
    let node = node(&bank, &random, memory: 16 << 20)
    let client = node.connect()
    client.send(question)
    node.advance(5)
    churn(node, 2_000)
    var body: [UInt8]?
    for _ in 0..<3_000 where body == nil {
      apply(bank.transfer(&random, now: node.wall), to: node)
      node.advance(1)
      body = self.body(client)
    }
    let saved = try read(try #require(body))
    #expect(saved.restarts == 1 && bank.had(saved.accounts, now: node.wall))
    // Nothing is kept for it any more.
    #expect(node.cores[0].shard.store.removalHolds.isEmpty)
    node.checkAtRest()
  }

  @Test("a snapshot that can't become whole has no end, and the log says why")
  func hopeless() throws {
    var random = TestRandom(seed: 1)
    var bank = Bank()
    let node = node(&bank, &random, memory: 16 << 20)
    let client = node.connect()
    client.send(question)
    for _ in 0..<300 where !client.isWriteShut {
      churn(node, 60)
      node.advance(1)
    }
    let body = try #require(self.body(client))
    #expect(throws: SnapshotError.truncated) { try read(body) }
    #expect(node.logs.contains { $0.contains("\"type\":\"SNAPSHOT\"") })
    node.advance(2 * limits.sendTimeout + 1_001)
    #expect(node.cores[0].shard.store.removalHolds.isEmpty)
    node.checkAtRest()
  }

  // MARK: In a cluster

  @Test("the same if the map's owner fails meanwhile", arguments: 1...6 as ClosedRange<UInt64>)
  func failover(seed: UInt64) throws {
    var random = TestRandom(seed: seed)
    var bank = Bank(longest: 3_000)
    // Slow enough that money is moved before and after the failover.
    var limits = self.limits
    limits.catchUpRate = 256 << 10
    let cluster = TestCluster(3, cores: 1 + Int(seed % 2), limits: limits, seed: seed, factor: 3)
    cluster.set("bank") { $0.mode = .atomic }
    let partition = Array("\u{4}bank".utf8).withUnsafeBytes { Int(KeyRef(map: $0, key: $0).partition.rawValue) }
    let owner = cluster.topology.partitions[partition].owner.map { Int($0) }!
    let (reader, writer) = ((owner + 1) % 3, (owner + 2) % 3)
    func apply(_ batch: String) {
      #expect(send(cluster, writer, "POST", "/v1/batch?atomic=true", batch).map(\.status) == [200])
    }
    for _ in 0..<20 { apply(bank.open(10, &random)) }
    bank.forgetStates()
    let client = cluster.nodes[reader].connect()
    client.send(question)
    var (body, left) = ([UInt8]?.none, 5 + random.below(60))
    for _ in 0..<1_000 where body == nil {
      // No faster than the snapshot can follow.
      if random.chance(5) { apply(bank.transfer(&random, now: cluster.nodes[writer].wall)) }
      cluster.advance(10)
      left -= 1
      if left == 0 { replace(owner, in: cluster) }
      body = self.body(client)
    }
    let saved = try read(try #require(body, "the snapshot has no end"))
    #expect(left < 0, "it ended before the owner failed, or soon after")
    #expect(bank.had(saved.accounts, now: cluster.nodes[writer].wall))
  }

  /// A node dies, and others own what it had.
  private func replace(_ node: Int, in cluster: TestCluster) {
    cluster.kill(node)
    cluster.apply(.setState(NodeID(high: UInt64(node + 1), low: 7), .down))
    cluster.publish()
    for _ in 0..<8 {
      cluster.govern()
      cluster.advance(50)
    }
  }
}
