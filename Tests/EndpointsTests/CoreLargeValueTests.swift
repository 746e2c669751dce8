import Testing

@testable import Basics
@testable import Endpoints
@testable import Engine
@testable import EngineTestSupport
@testable import ServerWire
@testable import Wire

@Suite("Large values for many readers")
struct CoreLargeValueTests {
  private static let json = ["Content-Type: application/json"]

  private static func binary(_ count: Int, seed: Int = 0) -> [UInt8] {
    (0..<count).map { UInt8(truncatingIfNeeded: $0 &* 7 &+ $0 >> 8 &+ seed) }
  }

  /// Values and their header fields. The units have odd lengths, so that chunks end at each of their bytes.
  private static let samples: [(value: [UInt8], fields: [String])] = {
    let text = Array(String(repeating: "aé€😀\"\\\r\n\r\u{1}\nz", count: 4_000).utf8)
    let document = Array(("[" + String(repeating: "{\"é€\":\r\n-1.5e3}, ", count: 4_000) + "null]\n").utf8)
    return [
      (binary(70_000), []), (binary(70_001), []), (binary(70_002), json), (text, []), (text + [0xC3], []),
      (document, json), (document, []), (document + [UInt8(ascii: "x")], json),
    ]
  }()

  /// The value as events have it where it is encoded at once.
  private static func encoded(_ sample: (value: [UInt8], fields: [String])) -> [UInt8] {
    var record: [UInt8] = []
    let type = RecordContentType(code: sample.fields.isEmpty ? 0 : ContentType.json)
    sample.value.withUnsafeBytes { RecordHead.append(value: $0, type, to: &record) }
    var text = Array("\"value\":".utf8)
    if record.withUnsafeBytes({ MessageJSON.append(RecordView($0.baseAddress!), to: &text) }) {
      text += ",\"base64\":true".utf8
    }
    return text.map { $0 == 10 || $0 == 13 ? 32 : $0 } + "}\n\n".utf8
  }

  private static func stream(_ node: TestNode, _ target: String, core: Int = 0, isSlow: Bool = false) -> TestClient {
    let client = node.connect(core)
    client.holdsSends = isSlow
    client.send(request("GET", target, "Accept: text/event-stream"))
    return client
  }

  private static func has(_ client: TestClient, _ bytes: [UInt8]) -> Bool {
    firstOffset(of: bytes, in: client.received) != nil
  }

  private static func held(_ node: TestNode) -> Int {
    (0..<node.count).reduce(0) { $0 + node.cores[$1].connections.memory.buffers.bytes }
  }

  @Test("watchers get each kind of value in the same format as a small one", arguments: samples.indices)
  func watchFormat(sample: Int) {
    let (value, fields) = Self.samples[sample]
    let node = TestNode(cores: 2)
    let live = (0..<2).map { Self.stream(node, "/v1/watch", core: $0) }
    node.settle()
    #expect(node.ask("PUT", "/k", fields, value).status == 201)
    let late = (0..<2).map { Self.stream(node, "/v1/watch", core: $0) }
    let keysOnly = Self.stream(node, "/v1/watch?values=false")
    node.advance(3_000)
    let expected = Self.encoded(Self.samples[sample])
    for client in live + late {
      let isFound = Self.has(client, expected + "event: mark".utf8)
      #expect(isFound)
    }
    #expect(keysOnly.text.contains("\"key\":\"k\"") && keysOnly.receivedCount < 4_000)
    for client in live + late + [keysOnly] { client.reset() }
    node.advance(70_000)
    node.checkAtRest()
  }

  @Test("followers get each kind of message in the same format as a small one", arguments: [0, 3, 4])
  func followFormat(sample: Int) {
    let value = Self.samples[sample].value
    let node = TestNode(cores: 2)
    let live = (0..<2).map { Self.stream(node, "/v1/logs/l", core: $0) }
    node.settle()
    #expect(node.ask("POST", "/v1/logs/l", [], value).status == 201)
    #expect(node.ask("POST", "/v1/logs/l", body: "end").status == 201)
    let late = (0..<2).map { Self.stream(node, "/v1/logs/l", core: $0) }
    node.settle()
    var expected = Array("id: 1\n".utf8)
    if sample == 3 {
      expected += ("data: " + String(repeating: "aé€😀\"\\\ndata: \ndata: \u{1}\ndata: z", count: 4_000)).utf8
    } else {
      expected += "event: base64\ndata: ".utf8
      value.withUnsafeBytes { Base64.append($0, to: &expected) }
    }
    for client in live + late {
      let isFound = Self.has(client, expected + "\n\nevent: mark\nid: 1-".utf8)
      #expect(Self.has(client, Array("\n\nid: 2\ndata: end\n\n".utf8)))
      #expect(isFound)
      client.reset()
    }
    node.advance(20_000)
    node.checkAtRest()
  }

  @Test("slow watchers share one value, and still get it after it was deleted", arguments: [0, 1])
  func slowWatchers(watched: Int) {
    let cluster = TestCluster(2, cores: 2)
    let (node, key) = (cluster.nodes[watched], cluster.key(of: 0, prefix: "kkk"))
    let sample = (value: Self.binary(200_000), fields: [String]())
    #expect(cluster.nodes[0].ask("PUT", "/" + key, [], sample.value).status == 201)
    let clients = (0..<9).map { Self.stream(node, "/v1/watch?prefix=\("kkk".prefix($0 % 3))") }
    // They stop reading in the middle of the value.
    for client in clients { client.holdsSends = true }
    for _ in 0..<6 {
      for client in clients { client.takeOnce() }
      cluster.advance(50)
    }
    #expect(clients.allSatisfy { $0.text.contains("\"value\":") })
    #expect(Self.held(node) == (watched == 0 ? 0 : sample.value.count))
    #expect(clients.allSatisfy { node.cores[0].connections.find($0.id)!.pointee.output.unsent <= 40 << 10 })
    #expect(cluster.nodes[0].ask("DELETE", "/" + key).status == 204)
    for client in clients { client.holdsSends = false }
    cluster.advance(3_000)
    let expected = Self.encoded(sample)
    for client in clients {
      let isFound = Self.has(client, expected) && client.text.contains("event: delete")
      #expect(isFound)
    }
    #expect(Self.held(node) == 0)
    for client in clients { client.reset() }
    cluster.advance(70_000)
    cluster.checkAtRest()
  }

  @Test(
    "a value that is replaced before it is fetched is followed by the new one", arguments: 1...6 as ClosedRange<UInt64>)
  func replaced(seed: UInt64) {
    let node = TestNode(cores: 2, seed: seed)
    let (watcher, writer) = (Self.stream(node, "/v1/watch"), node.connect(1))
    let samples = (0..<4).map { (value: Self.binary(150_000, seed: $0), fields: [String]()) }
    for sample in samples { writer.send(request("PUT", "/" + node.key(on: 1), [], sample.value)) }
    node.advance(3_000)
    let isFound = Self.has(watcher, Self.encoded(samples[3]) + "event: mark".utf8)
    #expect(isFound)
    watcher.reset()
    node.advance(70_000)
    node.checkAtRest()
  }

  @Test("a turn encodes a bounded number of bytes, however many watch")
  func turnBudget() {
    let node = TestNode()
    let clients = (0..<60).map { _ in Self.stream(node, "/v1/watch") }
    node.settle()
    node.connect().send(request("PUT", "/k", [], Self.binary(60_000)))
    var written = 0
    for _ in 0..<60 {
      node.turn(0)
      let unsent = clients.reduce(0) { $0 + node.cores[0].connections.find($1.id)!.pointee.output.unsent }
      let total = unsent + Int(node.cores[0].shard.metrics.value(.sentBytes))
      if written > 0 { #expect(total - written < Turn.streamBytes + (32 << 10)) }
      written = total
    }
    node.settle()
    #expect(clients.allSatisfy { $0.receivedCount > 80_000 })
    for client in clients { client.reset() }
    node.advance(70_000)
    node.checkAtRest()
  }

  @Test("long polls that one message wakes share a response, and are served over several turns")
  func logPolls() {
    let node = TestNode()
    let clients = (0..<24).map { _ in node.connect() }
    for client in clients {
      client.holdsSends = true
      client.send(request("GET", "/v1/logs/l?wait=1m"))
    }
    node.settle()
    node.connect().send(request("POST", "/v1/logs/l", [], [UInt8](repeating: 97, count: 300_000)))
    node.turn(0)
    #expect((1..<12).contains(clients.count { $0.isTaking }))
    node.settle()
    #expect((300_000..<301_000).contains(Self.held(node)))
    for client in clients { client.holdsSends = false }
    node.settle()
    #expect(clients.allSatisfy { $0.takeAnswers().map { $0.body.count { $0 == 97 } / 1_000 } == [300] })
    node.checkAtRest()
  }

  @Test("large pages that nobody reads are refused beyond limits.collectedBytes")
  func pagesAreBounded() {
    var limits = TestNode.limits
    limits.collectedBytes = 1 << 20
    let node = TestNode(limits: limits)
    for _ in 0..<8 { _ = node.ask("POST", "/v1/logs/l", [], [UInt8](repeating: 97, count: 300_000)) }
    _ = node.ask("PUT", "/k", [], [UInt8](repeating: 97, count: 50_000))
    let clients = (1...8).map { position in
      let client = node.connect()
      client.holdsSends = true
      client.send(request("GET", "/v1/logs/l/\(position)"))
      return client
    }
    node.settle()
    #expect(Self.held(node) == 1_200_000)
    #expect(node.ask("GET", "/v1/maps/default?values=true").status == 503)
    for client in clients { client.holdsSends = false }
    node.settle()
    #expect(clients.map { $0.takeAnswers().first?.status } == [200, 200, 200, 200, 503, 503, 503, 503])
    #expect(node.ask("GET", "/v1/maps/default?values=true").status == 200)
    node.checkAtRest()
  }

  @Test("long polls for another node's key share its value", arguments: [0, 1])
  func relayedPolls(core: Int) {
    let cluster = TestCluster(2, cores: 2)
    let (key, value) = (cluster.key(of: 0, core: 0), Self.binary(200_000))
    let clients = (0..<8).map { _ in cluster.nodes[1].connect(core) }
    for client in clients {
      client.holdsSends = true
      client.send(request("GET", "/\(key)?wait=1m"))
    }
    cluster.advance(100)
    #expect(cluster.nodes[0].ask("PUT", "/" + key, [], value).status == 201)
    cluster.advance(100)
    #expect(Self.held(cluster.nodes[1]) == value.count)
    for client in clients { client.holdsSends = false }
    cluster.advance(100)
    #expect(clients.allSatisfy { $0.takeAnswers().map(\.body) == [value] })
    cluster.advance(70_000)
    cluster.checkAtRest()
  }

  @Test("large values that another core relays are refused beyond limits.collectedBytes")
  func relayedValuesAreBounded() {
    var limits = TestNode.limits
    limits.collectedBytes = 500_000
    let cluster = TestCluster(2, cores: 2, limits: limits)
    let clients = (0..<4).map { number in
      let (key, client) = (cluster.key(of: 0, number, core: 0), cluster.nodes[1].connect(1))
      #expect(cluster.nodes[0].ask("PUT", "/" + key, [], Self.binary(200_000, seed: number)).status == 201)
      client.holdsSends = true
      client.send(request("GET", "/" + key))
      cluster.settle()
      return client
    }
    #expect(Self.held(cluster.nodes[1]) == 400_000)
    for client in clients { client.holdsSends = false }
    cluster.settle()
    #expect(clients.map { $0.takeAnswers().first?.status } == [200, 200, 503, 503])
    cluster.checkAtRest()
  }

  @Test("a page of changes ends with its first large value")
  func changePageEndsAtLargeValue() {
    let node = TestNode()
    let keys = ["a", "b", "c"]
    for key in keys { #expect(node.ask("PUT", "/" + key, [], Self.binary(70_000)).status == 201) }
    var wanted = ChangePage()
    wanted.places = Set(keys.map(node.partition)).sorted().map { ChangePage.Place($0, 0) }
    var step = FrameClient.Step(operation: .readChanges, answer: .reply, key: "/", value: wanted.bytes)
    step.terms.listing = FrameListing(partition: 0, keys: 1, slots: 1)
    let reader = FrameClient(node)
    reader.send(step)
    node.settle()
    guard case .reply(_, _, 200, let body)? = reader.take().first else {
      Issue.record("no page")
      return
    }
    #expect(body.withUnsafeBytes { ChangePage($0)?.count } == 1)
  }

  @Test("clients of frames are sent a large change from the log", arguments: [100_001, 17 << 20], [0, 1])
  func framePages(size: Int, core: Int) {
    let node = TestNode(cores: 2, memory: 128 << 20)
    let (key, value) = (node.key(on: 0), [UInt8](repeating: 200, count: size))
    #expect(node.ask("PUT", "/" + key, [], value).status == 201)
    var question = ChangePage()
    question.places = [ChangePage.Place(node.partition(of: key), 0)]
    var step = FrameClient.Step(operation: .readChanges, answer: .reply, key: "/", value: question.bytes)
    step.terms.listing = FrameListing(partition: UInt16(node.partition(of: key)), keys: 1, slots: 1)
    let readers = (0..<2).map { _ in FrameClient(node, core: core) }
    for reader in readers {
      reader.client.holdsSends = true
      reader.send(step)
    }
    node.settle()
    #expect(readers.count { $0.client.isTaking } == 1)
    node.advance(100)
    #expect(readers.allSatisfy { $0.client.isTaking } && Self.held(node) == 0)
    for reader in readers { reader.client.holdsSends = false }
    node.settle()
    for reader in readers {
      guard case .reply(_, _, 200, let body)? = reader.take().first else {
        Issue.record("no page")
        continue
      }
      let found: Int? = body.withUnsafeBytes { bytes in
        guard let page = ChangePage(bytes), page.count == 1 else { return nil }
        return (try? RecordView(checking: UnsafeRawBufferPointer(rebasing: bytes[page.recordsStart...])))?.value.count
      }
      #expect(found == size)
    }
    node.advance(70_000)
    node.checkAtRest()
  }

  @Test("the check of JSON in chunks agrees with the scanner")
  func syntaxCheck() {
    let seeds = [
      #"{"a":[1,-0.5e+10,0,true,false,null,{},[]], "b\u00e9\n":{"c":"d\\"}} "#, "-12.30E-4", "0", #" "x" "#,
      String(repeating: "[", count: 128) + String(repeating: "]", count: 128),
      String(repeating: "[", count: 129) + String(repeating: "]", count: 129),
    ].map { Array($0.utf8) }
    let alphabet = Array("{}[]\",:\\ \n\t019.eE+-utrfalsn".utf8)
    var chance = Chance(seed: 1)
    var valid = 0
    for _ in 0..<20_000 {
      var text = seeds[chance.below(2) == 0 ? 0 : chance.below(seeds.count)]
      for _ in 0..<chance.below(3) where !text.isEmpty {
        let index = chance.below(text.count)
        text.replaceSubrange(
          index..<index + chance.below(2),
          with: repeatElement(alphabet[chance.below(alphabet.count)], count: chance.below(2)))
      }
      var check = JSONSyntaxCheck()
      let cut = chance.below(text.count + 1)
      for part in [text[..<cut], text[cut...]] { part.withUnsafeBytes { check.consume($0) } }
      let isValid = text.withUnsafeBytes { (try? JSONValue(validating: $0)) != nil }
      if isValid { valid += 1 }
      if check.isValid != isValid { Issue.record("\(String(decoding: text, as: UTF8.self))") }
    }
    #expect((2_000..<18_000).contains(valid))
  }
}
