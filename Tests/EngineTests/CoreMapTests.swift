import Testing

@testable import Basics
@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Topology
@testable import Wire

@Suite("Settings of maps in a cluster")
struct CoreMapTests {
  private func cluster(_ map: String, _ body: (inout MapSettings) -> Void, count: Int = 3) -> TestCluster {
    let cluster = TestCluster(count, factor: 3)
    cluster.set(map, body)
    return cluster
  }

  /// A key of a map whose partition this node owns.
  private func key(_ cluster: TestCluster, _ map: String, of node: Int) -> String {
    // A cache's keys are under a name with a mark.
    let isCache = cluster.topology.settings(of: Array(map.utf8)).mode == .cache
    for number in 0... {
      let name = Array("k\(number)".utf8)
      let partition = Array(((isCache ? "\u{1}" : "") + map).utf8).withUnsafeBytes { map in
        name.withUnsafeBytes { Int(KeyRef(map: map, key: $0).partition.rawValue) }
      }
      if partition % cluster.nodes.count == node { return "/v1/maps/\(map)/k\(number)" }
    }
    preconditionFailure("there is a key of every node")
  }

  @Test("fewer replicas: as many nodes fewer are waited for, and a write that one node had is in the ledger")
  func replicas() {
    let cluster = cluster("one", { $0.replicas = 1 })
    cluster.set("two") { $0.replicas = 2 }
    let (one, two) = (key(cluster, "one", of: 0), key(cluster, "two", of: 0))
    cluster.hold(0, 1)
    cluster.hold(0, 2)
    let clients = (0..<3).map { _ in cluster.nodes[0].connect() }
    clients[0].send(request("PUT", one, body: "1"))
    clients[1].send(request("PUT", two + "?timeout=2s", body: "1"))
    clients[2].send(request("PUT", one + "?w=2&timeout=2s", body: "2"))
    cluster.settle()
    #expect(clients[0].takeAnswers().map(\.status) == [201])
    #expect(clients[1].takeAnswers().isEmpty && clients[2].takeAnswers().isEmpty)
    cluster.hold(0, 1, false)
    cluster.settle()
    #expect(clients[1].takeAnswers().map(\.status) == [201])
    #expect(clients[2].takeAnswers().map(\.status) == [200])
    // `all` of two nodes doesn't wait for the third.
    clients[0].send(request("PUT", two + "?w=all", body: "3"))
    cluster.settle()
    #expect(clients[0].takeAnswers().map(\.status) == [200])
    cluster.hold(0, 2, false)
    cluster.settle()
    for node in cluster.nodes { #expect(node.ask("GET", two).text == "3") }
    cluster.checkAtRest()
  }

  @Test("every key that is made in a map with a time to live has one, however it is made")
  func timeToLive() {
    let cluster = cluster("m", { $0.timeToLive = 3_600_000 }, count: 2)
    let merge = "Content-Type: application/merge-patch+json"
    let large = [UInt8](repeating: 7, count: 40_000)
    let makers: [(String, (String) -> [UInt8])] = [
      ("put", { request("PUT", $0, body: "1") }), ("once", { request("PUT", $0, "If-None-Match: *", body: "1") }),
      ("large", { request("PUT", $0, [], large) }), ("incr", { request("POST", $0 + "?op=incr") }),
      ("append", { request("POST", $0 + "?op=append", body: "1") }),
      ("at", { request("PUT", $0 + "?at=/a", body: "1") }),
      ("patch", { request("PATCH", $0, merge, body: "{\"a\":1}") }),
      ("b-put", { self.batch("put", $0, ",\"value\":1") }), ("b-incr", { self.batch("incr", $0) }),
    ]
    for (index, node) in cluster.nodes.enumerated() {
      for (name, make) in makers {
        for number in 0..<4 {
          let path = "/v1/maps/m/\(name)\(index)\(number)"
          let client = node.connect()
          client.send(make(path))
          cluster.settle()
          #expect(client.takeAnswers().allSatisfy { $0.status < 300 })
          #expect(cluster.nodes.allSatisfy { $0.ask("HEAD", path)["kvd-ttl"] != nil }, "\(name)")
        }
      }
    }
    // One that was there before the map had any keeps none until it is replaced.
    let path = key(cluster, "later", of: 0)
    let client = cluster.nodes[0].connect()
    client.send(request("POST", path + "?op=incr"))
    cluster.settle()
    cluster.set("later") { $0.timeToLive = 3_600_000 }
    client.send(request("POST", path + "?op=incr"))
    cluster.settle()
    #expect(client.takeAnswers().map(\.text) == ["1", "2"])
    #expect(cluster.nodes[0].ask("HEAD", path)["kvd-ttl"] == nil)
    cluster.checkAtRest()
  }

  private func batch(_ op: String, _ path: String, _ rest: String = "") -> [UInt8] {
    let name = path.split(separator: "/").last!
    return request("POST", "/v1/batch", body: "[{\"op\":\"\(op)\",\"map\":\"m\",\"key\":\"\(name)\"\(rest)}]")
  }

  @Test("of two settings of a map that cross, one is refused by the topology")
  func conflict() throws {
    var topology = Topology(
      founding: ClusterID(high: 1, low: 2), copies: 3, members: [], voters: [], index: LogIndex(1))
    var settings = MapSettings()
    settings.timeToLive = 5
    let command = TopologyCommand.setMap(MapEntry(name: Array("m".utf8), settings: settings))
    #expect(try TopologyCommand(decoding: command.encoded()) == command)
    var changed = [topology.apply(command, at: LogIndex(2)), topology.apply(command, at: LogIndex(3))]
    #expect(changed == [true, false])
    #expect(topology.settings(of: Array("m".utf8)).timeToLive == 5)
    #expect(topology.settings(of: Array("m".utf8)).version == 1)
    settings.version = 1
    settings.mode = .cache
    changed = [topology.apply(.setMap(MapEntry(name: Array("m".utf8), settings: settings)), at: LogIndex(4))]
    #expect(changed == [true])
    let copy = try Topology(decoding: topology.encoded())
    #expect(copy == topology && copy.maps.count == 1 && copy.maps[0].settings.mode == .cache)
  }

  // MARK: Caches

  private func value(_ cluster: TestCluster, _ node: Int, _ key: String) -> (Int?, String?) {
    let answer = send(cluster, node, "GET", key).first
    return (answer?.status, answer?.text)
  }

  @Test(
    "a cache's value is at its owner and at nodes that read it; a write drops their copies before it is answered",
    arguments: [nil, 1, 2, 3] as [UInt64?])
  func cache(seed: UInt64?) {
    let cluster = TestCluster(4, cores: seed == nil ? 1 : 2, seed: seed, factor: 3)
    cluster.set("c") { $0.mode = .cache }
    cluster.advance(1500)
    let key = key(cluster, "c", of: 0)
    for node in 0..<4 { #expect(value(cluster, node, key).0 == 404) }
    #expect(send(cluster, 1, "PUT", key, "1").first?.status == 201)
    #expect(cluster.nodes.map(\.keys) == [1, 0, 0, 0])
    for node in 0..<4 {
      for _ in 0..<2 { #expect(value(cluster, node, key).1 == "1") }
    }
    let asked = cluster.nodes[3].relayed
    #expect(value(cluster, 3, key).1 == "1")
    #expect(cluster.nodes[3].relayed == asked, "the copy answers")
    #expect(cluster.nodes.map(\.keys) == [1, 0, 0, 0])
    for (number, node) in [2, 0, 3].enumerated() {
      #expect(send(cluster, node, "PUT", key, "new\(number)").first?.status == 200)
      for reader in 0..<4 { #expect(value(cluster, reader, key).1 == "new\(number)", "node \(reader)") }
    }
    let listing = send(cluster, 2, "GET", "/v1/maps/c").first?.text ?? ""
    #expect(listing.contains("\"keys\":[\"\(key.split(separator: "/").last!)\"]"), "\(listing)")
    let large = bytes(200_000, 3)
    let client = cluster.nodes[2].connect()
    client.send(request("PUT", key, [], large))
    cluster.settle()
    #expect(client.takeAnswers().map(\.status) == [200])
    for reader in 0..<4 {
      for _ in 0..<2 { #expect(send(cluster, reader, "GET", key).first?.body == large) }
    }
    #expect(send(cluster, 3, "DELETE", key).first?.status == 204)
    for reader in 0..<4 { #expect(value(cluster, reader, key).0 == 404) }
    cluster.checkAtRest()
  }

  @Test("a write waits for a node that has a copy and can't be reached, no longer than the copy is good")
  func unreachable() {
    let cluster = cluster("c", { $0.mode = .cache })
    cluster.advance(1500)
    let key = key(cluster, "c", of: 0)
    #expect(send(cluster, 0, "PUT", key, "1").first?.status == 201)
    #expect(value(cluster, 2, key).1 == "1")
    cluster.hold(0, 2)
    let client = cluster.nodes[0].connect()
    client.send(request("PUT", key, body: "2"))
    cluster.settle()
    var elapsed = 0
    while client.receivedCount == 0, elapsed < 3000 {
      cluster.advance(50)
      elapsed += 50
    }
    #expect(client.takeAnswers().map(\.status) == [200] && elapsed >= 800 && elapsed <= 1200, "\(elapsed)")
    let reader = cluster.nodes[2].connect()
    reader.send(request("GET", key + "?timeout=100ms"))
    cluster.advance(400)
    let answer = reader.takeAnswers().first
    #expect(answer?.status != 200)
    // Whoever never read it is not waited for.
    client.send(request("PUT", key, body: "3"))
    cluster.settle()
    #expect(client.takeAnswers().map(\.status) == [200])
  }

  @Test("copies are found again neither after a failover nor before the leases of the old owner are over")
  func failover() {
    let cluster = cluster("c", { $0.mode = .cache })
    cluster.advance(1500)
    let key = key(cluster, "c", of: 0)
    #expect(send(cluster, 0, "PUT", key, "1").first?.status == 201)
    #expect(value(cluster, 2, key).1 == "1")
    cluster.kill(0)
    cluster.apply(.setState(NodeID(high: 1, low: 7), .down))
    cluster.publish()
    cluster.govern()
    for _ in 0..<4 {
      cluster.advance(50)
      cluster.govern()
    }
    let owner = cluster.topology.partitions[partition(key)].owner.map { Int($0) }!
    let client = cluster.nodes[owner].connect()
    client.send(request("PUT", key, body: "2"))
    cluster.settle()
    #expect(client.takeAnswers().isEmpty, "copies of the old owner's may be good")
    cluster.advance(1200)
    #expect(client.takeAnswers().map(\.status) == [201])
    for node in [1, 2] { #expect(value(cluster, node, key).1 == "2") }
  }

  @Test("when a partition is handed over its cached values are gone, and their memory with them")
  func handOver() {
    let cluster = cluster("c", { $0.mode = .cache })
    cluster.advance(1500)
    let key = key(cluster, "c", of: 0)
    #expect(send(cluster, 0, "PUT", key, "1").first?.status == 201)
    #expect(cluster.nodes.map(\.keys) == [1, 0, 0])
    let number = partition(key)
    cluster.apply(.place([.init(partition: PartitionID(UInt16(number)), replicas: [1, 0, 2])]))
    cluster.publish()
    for _ in 0..<5 {
      cluster.advance(100)
      cluster.govern()
    }
    #expect(cluster.topology.partitions[number].owner == 1)
    for node in 0..<3 { #expect(value(cluster, node, key).0 == 404) }
    cluster.advance(2000)
    #expect(cluster.nodes.map(\.keys) == [0, 0, 0])
    #expect(send(cluster, 0, "PUT", key, "2").first?.status == 201)
    for node in 0..<3 { #expect(value(cluster, node, key).1 == "2") }
    cluster.checkAtRest()
  }

  private func partition(_ path: String) -> Int {
    let parts = path.split(separator: "/")
    return Array("\u{1}\(parts[2])".utf8).withUnsafeBytes { map in
      Array(parts[3].utf8).withUnsafeBytes { Int(KeyRef(map: map, key: $0).partition.rawValue) }
    }
  }

  @Test("a value and its copies are apart from what the same map has as a replicated one")
  func modes() {
    let cluster = cluster("m", { $0.replicas = 2 })
    let key = key(cluster, "m", of: 0)
    #expect(send(cluster, 0, "PUT", key, "replicated").first?.status == 201)
    cluster.set("m") { $0.mode = .cache }
    cluster.advance(1500)
    for node in 0..<3 { #expect(value(cluster, node, key).0 == 404) }
    #expect(send(cluster, 0, "PUT", key + "?w=3", "x").first?.status == 400)
    #expect(send(cluster, 0, "PUT", key, "cached").first?.status == 201)
    cluster.set("m") { $0.mode = .replicated }
    for node in 0..<3 { #expect(value(cluster, node, key).1 == "replicated") }
  }

  /// A key of a map that is another core's, or node's, once the map is a cache.
  private func movingKey(_ map: String, from: Int, to: Int, place: (PartitionID) -> Int) -> String {
    for number in 0... {
      let places = ["", "\u{1}"].map { mark in
        Array((mark + map).utf8).withUnsafeBytes { map in
          Array("k\(number)".utf8).withUnsafeBytes { place(KeyRef(map: map, key: $0).partition) }
        }
      }
      if places == [from, to] { return "k\(number)" }
    }
    preconditionFailure("there is a key for every two places")
  }

  @Test("a value that comes while its map becomes a cache, or ceases to be one, is refused", arguments: 0..<4)
  func modeDuringValue(places: Int) {
    let node = TestNode(cores: 2)
    let key = movingKey("m", from: places / 2, to: places % 2) { node.cores[0].shard.core(of: $0) }
    let value = bytes(100_000, 1)
    for mode in ["cache", "replicated"] {
      let client = node.connect()
      let frames = FrameClient(node)
      let parts = [
        (client, request("PUT", "/v1/maps/m/\(key)", [], value)), (frames.client, frames.long(key, value, map: "m")),
      ]
      for (client, bytes) in parts { client.send(bytes[..<50_000]) }
      node.settle()
      #expect(node.ask("PUT", "/v1/maps/m", body: "{\"mode\":\"\(mode)\"}").status == 200)
      for (client, bytes) in parts { client.send(bytes[50_000...]) }
      node.settle()
      let answer = client.takeAnswers().first
      #expect(answer?.status == 503 && answer?["retry-after"] == "1")
      #expect(frames.statuses() == [503])
      #expect(node.ask("GET", "/v1/maps/m/\(key)").status == 404)
    }
    #expect(node.ask("PUT", "/v1/maps/m/\(key)", [], value).status == 201)
    node.checkAtRest()
  }

  @Test("what is sent on, or waits for an owner, while its map becomes a cache is written as it was asked for")
  func modeDuringRelay() {
    let cluster = TestCluster(2)
    cluster.settle()
    let keys = (0..<2).map { movingKey("m", from: 1, to: $0) { Int($0.rawValue) % 2 } }
    let clients = (0..<4).map { _ in cluster.nodes[0].connect() }
    var settings = MapSettings()
    settings.mode = .cache
    cluster.apply(.setMap(MapEntry(name: Array("m".utf8), settings: settings)))
    cluster.publish(to: [1])
    cluster.settle()
    for (key, client) in zip(keys, clients) { client.send(request("PUT", "/v1/maps/m/\(key)", body: "v")) }
    cluster.settle()
    for client in clients[..<2] { #expect(client.takeAnswers().map(\.status) == [201]) }
    #expect(cluster.nodes[0].cores[0].shard.metrics.value(.linksLost) == 0)
    cluster.refused = [[0, 1], [1, 0]]
    cluster.cut(0, 1)
    cluster.settle()
    for (key, client) in zip(keys + keys, clients) {
      client.send(request("PUT", "/v1/maps/m/\(key)", [], bytes(client === clients[0] ? 100_000 : 10, 1)))
    }
    cluster.settle()
    cluster.publish(to: [0])
    cluster.refused = []
    cluster.advance(cluster.nodes[0].limits.linkRetryMost)
    for client in clients { #expect(client.takeAnswers().map(\.status) == [200]) }
    #expect(cluster.nodes[0].cores[0].shard.metrics.value(.linksLost) == 1)
    #expect(cluster.nodes.map(\.keys) == [0, 2])
    cluster.checkAtRest()
  }

  @Test("the table of copies is bounded, forgets the oldest, and keeps nothing that was written meanwhile")
  func table() {
    var table = CopyTable()
    let memory = UnsafeMutableRawBufferPointer.allocate(byteCount: 1024, alignment: 8)
    defer { memory.deallocate() }
    memory.initializeMemory(as: UInt8.self, repeating: 0)
    let text = UnsafeRawBufferPointer(start: memory.baseAddress! + RecordLayout.headerCount, count: 1)
    let key = KeyRef(text)
    let head = RecordHead(kind: .put, epoch: Epoch(1), offset: Offset(1), time: 5)
    head.write(to: memory.baseAddress!, length: RecordLayout.headerCount + 1, mapCount: 0, keyCount: 1)
    let record = UnsafeRawBufferPointer(rebasing: memory[..<(RecordLayout.headerCount + 1)])
    let none = UnsafeRawBufferPointer(start: nil, count: 0)
    table.keep(record, none, key.hash, asked: 5, until: 100, limit: 1 << 16, monotonic: 1)
    var isThere = [99, 100].map { table.find(key, monotonic: $0, wall: 0) != nil }
    #expect(isThere == [true, false])
    table.invalidate(key.hash, now: 7)
    let left = table.bytes
    #expect(left == 0)
    table.keep(record, none, key.hash, asked: 7, until: 100, limit: 1 << 16, monotonic: 1)
    var bytes = table.bytes
    #expect(bytes == 0)
    for number in 0..<5000 {
      table.keep(record, none, key.hash &+ UInt64(number), asked: 8, until: 100, limit: 4096, monotonic: 1)
      bytes = table.bytes
      #expect(bytes <= 4096)
    }
    table.keep(UnsafeRawBufferPointer(memory), none, 1, asked: 8, until: 100, limit: 4096, monotonic: 1)
    isThere = [table.find(key, monotonic: 1, wall: 0) != nil]
    #expect(isThere == [false])
    // What is no good any more makes room by itself.
    table.keep(record, none, key.hash, asked: 8, until: 300, limit: 1 << 16, monotonic: 200)
    bytes = table.bytes
    #expect(bytes == record.count)
  }
}
