import Testing

@testable import Basics
@testable import Endpoints
@testable import Engine
@testable import EngineTestSupport
@testable import Topology
@testable import Wire

@Suite("Watching maps")
struct CoreWatchTests {
  /// What a client knows that watches the map "default".
  private struct Follower {
    let client: TestClient
    private(set) var values: [String: String] = [:]
    private(set) var mark: String?
    private(set) var names: [String] = []

    init(_ node: TestNode, _ query: String = "", core: Int = 0, after other: Follower? = nil) {
      client = node.connect(core)
      if let other { (values, mark) = (other.values, other.mark) }
      client.send(request("GET", "/v1/watch\(query)", mark.map { ["Last-Event-ID: \($0)"] } ?? [], nil))
    }

    /// Takes the events that have come.
    mutating func read(_ partition: (String) -> Int) {
      var text = Substring(client.takeText())
      if text.hasPrefix("HTTP/1.1 200"), let end = text.firstRange(of: "\r\n\r\n") { text = text[end.upperBound...] }
      while let end = text.firstRange(of: "\n\n") {
        let lines = text[..<end.lowerBound].split(separator: "\n")
        text = text[end.upperBound...]
        func line(_ name: String) -> String? {
          lines.first { $0.hasPrefix(name + ": ") }.map { String($0.dropFirst(name.count + 2)) }
        }
        guard let name = line("event"), let data = line("data") else { continue }
        names.append(name)
        func member(_ name: String) -> String? {
          data.firstRange(of: "\"\(name)\":\"").map { String(data[$0.upperBound...].prefix { $0 != "\"" }) }
        }
        switch name {
        case "mark": mark = line("id")
        case "put": values[member("key")!] = member("value")
        case "reset":
          let void = Set(data.split { !$0.isNumber }.compactMap { Int($0) })
          values = values.filter { !void.contains(partition($0.key)) }
        default: values[member("key")!] = nil
        }
      }
    }
  }

  @Test("the offsets by which new watchers are ahead count as memory, and are freed without a change of their map")
  func offsetsAhead() {
    let node = TestNode()
    func streamBytes() -> Int { (node.cores[0].endpoints as! EndpointState).streamMemory.bytes }
    _ = Follower(node, "?from=now")
    node.advance(2_000)
    let before = streamBytes()
    for number in 0..<500 { _ = node.ask("PUT", "/v1/maps/other/k\(number)", body: "x") }
    for number in 0..<10 { _ = Follower(node, "?from=now&prefix=p\(number)") }
    node.settle()
    #expect(streamBytes() > before + 10 * 100 * 16)
    node.advance(15_000)
    #expect(streamBytes() == before)
  }

  @Test("watchers that were admitted before memory ran out start no further subscriptions")
  func subscriptionsWithoutMemory() {
    let node = TestNode()
    let followers = (0..<40).map { Follower(node, "?map=m\($0)") }
    node.turn(0)
    node.turn(0) { $0.relieve(MemoryPressure(resident: MemoryPressure.criticalBytes(memory: 0) + 1, memory: 0)) }
    node.advance(2_000)
    #expect((node.cores[0].endpoints as! EndpointState).watches.maps.count == 16)
    #expect(followers.count { $0.client.takeText().hasPrefix("HTTP/1.1 200") } == 40)
  }

  @Test("the keys that there are, a mark, every change, and another mark", arguments: [1, 2, 3])
  func events(cores: Int) {
    let node = TestNode(cores: cores)
    for number in 0..<10 { _ = node.ask("PUT", "/k\(number)", body: "v\(number)") }
    _ = node.ask("PUT", "/v1/maps/other/k1", body: "x")
    var follower = Follower(node)
    node.settle()
    follower.read(node.partition)
    #expect(follower.names == [String](repeating: "put", count: 10) + ["mark"])
    #expect(follower.values["k7"] == "v7")
    _ = node.ask("PUT", "/k1", body: "new")
    _ = node.ask("PUT", "/v1/maps/other/k1", body: "y")
    _ = node.ask("DELETE", "/k2")
    _ = node.ask("PUT", "/k3?ttl=500ms", body: "short")
    node.advance(3_000)
    follower.read(node.partition)
    #expect(Set(follower.names[11...]) == ["put", "delete", "expire", "mark"])
    #expect(follower.values.count == 8 && follower.values["k1"] == "new")
    var prefixed = Follower(node, "?prefix=k1&values=false")
    var late = Follower(node, "?from=now")
    node.settle()
    prefixed.read(node.partition)
    late.read(node.partition)
    #expect((prefixed.names, late.names) == (["put", "mark"], ["mark"]))
    for gone in [follower, prefixed, late] { gone.client.reset() }
    node.advance(70_000)
    node.checkAtRest()
  }

  @Test("who stops reading costs little, delays nobody and misses nothing that counts", arguments: [0, 1 << 20])
  func slowReader(history: Int) {
    let node = TestNode()
    #expect(node.ask("PUT", "/v1/maps/default", body: "{\"history\":\(history)}").status == 200)
    var slow = Follower(node)
    var quick = Follower(node)
    node.settle()
    slow.read(node.partition)
    slow.client.holdsSends = true
    for number in 0..<500 {
      _ = node.ask("PUT", "/k\(number % 20)", body: "\(number)" + String(repeating: "x", count: 300))
      quick.read(node.partition)
    }
    let output = node.cores[0].connections.find(slow.client.id)!.pointee.output
    #expect(output.unsent + Int(output.inFlight?.pointee.count ?? 0) <= 64 << 10)
    #expect(quick.names.count { $0 == "put" } == 500)
    slow.client.holdsSends = false
    node.advance(3_000)
    slow.read(node.partition)
    quick.read(node.partition)
    #expect(slow.values == quick.values && slow.values.count == 20 && slow.names.last == "mark")
    // Of what it missed it gets the last state, or all if the map keeps that.
    #expect((slow.names.count { $0 == "put" } == 500) == (history > 0))
    for gone in [slow, quick] { gone.client.reset() }
    node.advance(140_000)
    node.checkAtRest()
  }

  @Test("nothing is left of who goes before it has read all there is", arguments: [true, false])
  func goesEarly(isFirst: Bool) {
    let node = TestNode(cores: 1)
    for number in 0..<200 { _ = node.ask("PUT", "/k\(number)", body: String(repeating: "x", count: 1000)) }
    var others = isFirst ? [] : [Follower(node)]
    node.advance(100)
    let early = Follower(node)
    early.client.holdsSends = true
    node.advance(100)
    #expect(node.cores[0].tasks.all.values.contains { ($0 as? WatchReader)?.client != nil })
    early.client.reset()
    node.settle()
    #expect(!node.cores[0].tasks.all.values.contains { ($0 as? WatchReader)?.client != nil })
    for index in others.indices {
      _ = node.ask("DELETE", "/k7")
      node.advance(100)
      others[index].read(node.partition)
      #expect(others[index].values.count == 199)
      others[index].client.reset()
    }
    node.advance(140_000)
    node.checkAtRest()
  }

  @Test("of many that watch different keys those are told whom a change concerns")
  func prefixes() {
    let node = TestNode(cores: 2)
    var followers = (0..<40).map { Follower(node, "?prefix=user\($0 / 2)-", core: $0 % 2) }
    node.settle()
    // Longer than anybody waits for a change.
    for round in 0..<30 {
      for number in 0..<10 { _ = node.ask("PUT", "/other\(number)", body: "\(round)") }
      node.advance(1_000)
    }
    let before = node.cores[0].shard.metrics.value(.readsParked)
    for round in 0..<5 { _ = node.ask("PUT", "/user7-name", body: "\(round)") }
    #expect(node.cores[0].shard.metrics.value(.readsParked) - before < 40)
    node.advance(3_000)
    for index in followers.indices {
      followers[index].read(node.partition)
      let isConcerned = index / 2 == 7
      #expect(followers[index].names.count { $0 == "put" } == (isConcerned ? 5 : 0))
      #expect(followers[index].values == (isConcerned ? ["user7-name": "4"] : [:]))
      followers[index].client.reset()
    }
    node.advance(140_000)
    node.checkAtRest()
  }

  @Test("who comes back gets every change that is kept")
  func comesBack() {
    let node = TestNode(cores: 1)
    _ = node.ask("PUT", "/v1/maps/default", body: "{\"history\":\"1MiB\"}")
    var first = Follower(node)
    node.settle()
    first.read(node.partition)
    first.client.reset()
    for number in 0..<10 { _ = node.ask("PUT", "/k", body: "\(number)") }
    var second = Follower(node, after: first)
    node.settle()
    second.read(node.partition)
    #expect(second.names == [String](repeating: "put", count: 10) + ["mark"])
    second.client.reset()
    node.advance(140_000)
    node.checkAtRest()
  }

  @Test("busy prefixes share one budget, and do not displace the history of a quiet prefix")
  func sharedBudget() {
    let node = TestNode(memory: 32 << 20)
    _ = node.ask("PUT", "/v1/maps/default", body: "{\"history\":\"1MiB\"}")
    let busy = (0..<8).map { Follower(node, "?prefix=busy\($0)") }
    var quiet = Follower(node, "?prefix=quiet")
    node.settle()
    quiet.read(node.partition)
    for gone in busy + [quiet] { gone.client.reset() }
    for number in 0..<10 { _ = node.ask("PUT", "/quiet", body: "\(number)") }
    for number in 0..<250 { _ = node.ask("PUT", "/busy\(number % 8)", body: String(repeating: "x", count: 20_000)) }
    let budget = node.cores[0].state.watches.budget
    #expect(budget.used > 1 << 20 && budget.used <= (2 << 20) + EventBudget.reserve)
    var resumed = Follower(node, "?prefix=quiet", after: quiet)
    node.settle()
    resumed.read(node.partition)
    #expect(resumed.names == [String](repeating: "put", count: 10) + ["mark"])
    resumed.client.reset()
    node.advance(140_000)
    #expect(budget.used == 0)
    node.checkAtRest()
  }

  @Test("a shared reader that falls behind stops reading keys that nobody watches")
  func split() {
    let node = TestNode()
    var followers = ["a", "b", "c1", "c2"].map { Follower(node, "?prefix=\($0)") }
    node.advance(100)
    let writer = node.connect()
    let keys = ["a", "b"] + (0..<40).map { "other\($0)" } + ["c1", "c2"]
    let puts = keys.map { "{\"op\":\"put\",\"key\":\"\($0)\",\"value\":\"\(String(repeating: "x", count: 9_000))\"}" }
    writer.send(request("POST", "/v1/batch", body: "[\(puts.joined(separator: ","))]"))
    node.advance(3_000)
    let prefixes = node.cores[0].state.watches.maps[[]]?.subscriptions.map(\.prefix) ?? []
    #expect(prefixes.map { String(decoding: $0, as: UTF8.self) }.sorted() == ["a", "b", "c"])
    for index in followers.indices {
      followers[index].read(node.partition)
      #expect(followers[index].names == ["mark", "put", "mark"])
      followers[index].client.reset()
    }
    node.advance(70_000)
    node.checkAtRest()
  }

  @Test("a client that is ahead of the shared reader gets the deletion of the first key in a log")
  func aheadOfEmptyLog() throws {
    let node = TestNode()
    _ = Follower(node)
    node.advance(100)
    // The shared reader loses its source, and asks again only later.
    let shared = try #require(node.cores[0].state.watches.maps[[]]?.subscriptions.first?.reader)
    shared.isQueued = true
    node.turn(0) { $0.resetFeed() }
    node.advance(100)
    _ = node.ask("PUT", "/k", body: "v")
    var follower = Follower(node)
    node.advance(100)
    _ = node.ask("DELETE", "/k")
    follower.read(node.partition)
    #expect(follower.values == ["k": "v"])
    node.cores[0].state.watches.ready.append(shared)
    node.advance(3_000)
    follower.read(node.partition)
    #expect(follower.names == ["put", "mark", "delete", "mark"])
  }

  @Test("marks continue while several cores have changes all the time")
  func marksUnderLoad() {
    let node = TestNode(cores: 3)
    var follower = Follower(node)
    for number in 0..<400 {
      _ = node.ask("PUT", "/k\(number)", body: "v")
      node.advance(50)
    }
    follower.read(node.partition)
    #expect(follower.names.count { $0 == "mark" } >= 4)
  }

  @Test("what isn't understood is refused")
  func refusals() {
    let node = TestNode()
    #expect(node.ask("PUT", "/v1/maps/c", body: "{\"mode\":\"cache\"}").status == 200)
    for query in ["from=x", "from=1", "values=1", "map=c", "map=%00/", "since=1"] {
      #expect(node.ask("GET", "/v1/watch?\(query)").status == 400, "\(query)")
    }
    #expect(node.ask("POST", "/v1/watch", body: "").status == 405)
    node.checkAtRest()
  }

  @Test("who begins while an owner has no lease is told as soon as that has one", arguments: [0, 1])
  func betweenLeases(leaseless: Int) {
    let cluster = TestCluster(3, cores: 2, factor: 3)
    cluster.advance(100)
    let writer = cluster.nodes[0].connect()
    for number in 0..<30 { writer.send(request("PUT", "/k\(number)", body: "v")) }
    cluster.advance(100)
    cluster.nodes[leaseless].lease = 0
    var follower = Follower(cluster.nodes[0])
    cluster.advance(300)
    follower.read(cluster.nodes[0].partition)
    #expect(follower.mark == nil && follower.values.count < 30)
    cluster.nodes[leaseless].lease = .max
    cluster.advance(500)
    follower.read(cluster.nodes[0].partition)
    #expect(follower.mark != nil && follower.values.count == 30)
    follower.client.reset()
    cluster.advance(70_000)
    cluster.checkAtRest()
  }

  @Test("after failovers a watcher has what the map has, also one that went on at another node", arguments: [1, 2, 3])
  func failover(seed: UInt64) {
    let cluster = TestCluster(3, cores: 2, seed: seed, factor: 3)
    var chance = Chance(seed: seed)
    cluster.advance(100)
    let partition = cluster.nodes[0].partition
    var followers = (0..<3).map { Follower(cluster.nodes[$0]) }
    let writers = cluster.nodes.map { $0.connect() }
    func write(_ count: Int, from nodes: [Int]) {
      for _ in 0..<count {
        let writer = writers[nodes[chance.below(nodes.count)]]
        let key = "/k\(chance.below(60))"
        let removes = chance.below(4) == 0
        writer.send(removes ? request("DELETE", key) : request("PUT", key, body: "v\(chance.below(1_000))"))
        cluster.advance(5)
        #expect(writer.takeAnswers().allSatisfy { $0.status < 300 || $0.status == 404 })
      }
    }
    write(200, from: [0, 1, 2])
    for gone in 0..<3 {
      let others = (0..<3).filter { $0 != gone }
      cluster.apply(.setState(NodeID(high: UInt64(gone + 1), low: 7), .down))
      cluster.publish()
      for _ in 0..<5 {
        cluster.govern()
        cluster.advance(100)
      }
      write(100, from: others)
      for index in followers.indices { followers[index].read(partition) }
      // Its clients go elsewhere.
      followers[gone].client.reset()
      followers[gone] = Follower(cluster.nodes[others[0]], core: 1, after: followers[gone])
      write(50, from: others)
      cluster.apply(.setState(NodeID(high: UInt64(gone + 1), low: 7), .active))
      cluster.publish()
      for _ in 0..<20 {
        cluster.govern()
        cluster.advance(100)
      }
    }
    cluster.advance(3_000)
    var expected: [String: String] = [:]
    let reader = cluster.nodes[0].connect()
    for number in 0..<60 {
      reader.send(request("GET", "/k\(number)?read=committed"))
      cluster.advance(10)
      let answer = reader.takeAnswers().first
      if answer?.status == 200 { expected["k\(number)"] = answer?.text }
    }
    #expect(expected.count > 20)
    for var follower in followers {
      follower.read(partition)
      #expect(follower.values == expected)
      #expect(follower.names.last == "mark")
      follower.client.reset()
    }
    cluster.advance(70_000)
    cluster.checkAtRest()
  }
}
