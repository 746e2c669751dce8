import Testing

@testable import Basics
@testable import ClusterTestSupport
@testable import ControlPlane
@testable import EngineTestSupport
@testable import Topology

@Suite("Listings with values, and in an order")
struct CoreSortedListTests {
  /// What stands between `{"keys":[` and the settings.
  private func list(_ answer: Answer?) -> String {
    guard let answer, answer.status == 200 else { return "\(answer?.status ?? 0) \(answer?.text ?? "")" }
    return answer.text.components(upTo: "],\"next\":").dropFirst(9) + "|" + next(answer)
  }

  private func next(_ answer: Answer) -> String {
    let rest = answer.text.components(behind: "],\"next\":")
    return rest.components(upTo: ",\"settings\"")
  }

  @Test("each key comes with its value and its ETag", arguments: [1, 3])
  func values(cores: Int) {
    let node = TestNode(cores: cores)
    let tag = node.ask("PUT", "/v1/maps/m/a", body: "\"x\"")["etag"] ?? ""
    let element = "{\"key\":\"a\",\"value\":\"\\\"x\\\"\",\"etag\":\(tag)}"
    #expect(list(node.ask("GET", "/v1/maps/m?values=true")) == element + "|null")
    #expect(list(node.ask("GET", "/v1/maps/m?values=false")) == "\"a\"|null")
    #expect(list(node.ask("GET", "/v1/maps/m?order=key&values=true")) == element + "|null")
    // Another time to live leaves the ETag as it is.
    #expect(node.ask("POST", "/v1/maps/m/a?op=touch&ttl=1h").status < 300)
    #expect(list(node.ask("GET", "/v1/maps/m?values=true")) == element + "|null")
    #expect(list(node.ask("GET", "/v1/maps/m?order=key&values=true")) == element + "|null")
    #expect(node.ask("PUT", "/v1/maps/b/b", [], [0xFF, 0]).status == 201)
    let binary = list(node.ask("GET", "/v1/maps/b?values=true"))
    #expect(binary.hasPrefix("{\"key\":\"b\",\"value\":\"/wA=\",\"base64\":true,"))
    #expect(node.ask("PUT", "/v1/maps/c/c", [], [UInt8](repeating: 65, count: 70_000)).status == 201)
    #expect(list(node.ask("GET", "/v1/maps/c?values=true")).hasPrefix("{\"key\":\"c\",\"value\":null,\"etag\":"))
    #expect(list(node.ask("GET", "/v1/maps/none?values=true&order=key")) == "|null")
    node.checkAtRest()
  }

  @Test("large values fill a page no further than a mailbox takes", arguments: ["", "&order=key", "&order=-key"])
  func pagesOfValues(order: String) {
    let node = TestNode(cores: 2)
    let value = String(repeating: "v", count: 30_000)
    for n in 100..<200 { #expect(node.ask("PUT", "/v1/maps/m/\(n)", body: value).status == 201) }
    var (keys, after, pages): ([String], String, Int) = ([], "", 0)
    while after != "null", pages < 100 {
      let answer = node.ask("GET", "/v1/maps/m?values=true\(order)&after=\(after)")
      #expect(answer.text.utf8.count < 1_300_000)
      keys += answer.text.parts(between: "{\"key\":\"", and: "\"")
      after = String(next(answer).filter { $0 != "\"" })
      pages += 1
    }
    let sorted = (100..<200).map { "\($0)" }
    #expect((order.isEmpty ? keys.sorted() : order == "&order=key" ? keys : keys.reversed()) == sorted)
    #expect(pages > 2)
    node.checkAtRest()
  }

  @Test("the largest and the smallest numbers come first, whatever core has them", arguments: 1...6)
  func numbers(seed: UInt64) {
    let node = TestNode(cores: Int(seed % 3) + 1, seed: seed)
    var random = TestRandom(seed: seed)
    let client = node.connect()
    var numbers: [(Double, String)] = []
    for n in 0..<500 {
      let number = random.below(200) - 100
      let text = random.chance(2) ? "\(number)" : random.chance(2) ? "\(number).5" : "\(number)e1"
      numbers.append((Double(text)!, "k\(n)"))
      client.send(request("PUT", "/v1/maps/m/k\(n)", body: text))
      if n % 5 == 0 { client.send(request("PUT", "/v1/maps/m/text\(n)", body: ["", "1x", "{}", "\"1\""][n % 4])) }
    }
    node.settle()
    numbers.sort { $0.0 < $1.0 || ($0.0 == $1.0 && $0.1 < $1.1) }
    #expect(keys(node, "value", limit: 30) == numbers.map(\.1))
    numbers.sort { $0.0 > $1.0 || ($0.0 == $1.0 && $0.1 < $1.1) }
    #expect(keys(node, "-value", limit: 30) == numbers.map(\.1))
    let first = node.ask("GET", "/v1/maps/m?order=-value&limit=3").text
    #expect(first.parts(between: "{\"key\":\"", and: "\"") == numbers.prefix(3).map(\.1))
    node.checkAtRest()
  }

  /// All keys in an order, in pages.
  private func keys(_ node: TestNode, _ order: String, limit: Int, prefix: String = "") -> [String] {
    var (keys, after): ([String], String) = ([], "")
    for page in 0..<200 {
      let target = "/v1/maps/m?values=false&prefix=\(prefix)&order=\(order)&limit=\(limit)&after=\(after)"
      let answer = node.ask("GET", target, core: page % node.count)
      keys += answer.text.components(upTo: "],").dropFirst(9).split(separator: ",").map {
        String($0.dropFirst().dropLast())
      }
      after = String(next(answer).filter { $0 != "\"" })
      if after == "null" { return keys }
    }
    return []
  }

  @Test("integers are compared exactly, also beyond what a double can tell apart")
  func exactly() {
    let node = TestNode()
    let numbers = [
      "-9223372036854775808", "-9007199254740993", "-9007199254740992", "0.5", " 7\\n", "9007199254740992",
      "9007199254740993", "9223372036854775806", "9223372036854775807", "1e300",
    ]
    for (n, text) in numbers.enumerated().reversed() {
      #expect(node.ask("PUT", "/v1/maps/m/\(n)", body: text == " 7\\n" ? " 7\n" : text).status == 201)
    }
    for limit in [1, 3, 100] { #expect(keys(node, "value", limit: limit) == (0..<10).map { "\($0)" }) }
  }

  @Test("keys come in the order of their bytes, from any key on, in pages that leave none out", arguments: [1, 3])
  func keysInOrder(cores: Int) {
    let node = TestNode(cores: cores)
    let client = node.connect()
    for n in 0..<700 { client.send(request("PUT", "/v1/maps/m/k\(n)", body: "v")) }
    node.settle()
    let sorted = (0..<700).map { "k\($0)" }.sorted()
    #expect(keys(node, "key", limit: 60) == sorted)
    #expect(keys(node, "-key", limit: 1000) == sorted.reversed())
    #expect(keys(node, "key", limit: 7, prefix: "k3") == sorted.filter { $0.hasPrefix("k3") })
    #expect(list(node.ask("GET", "/v1/maps/m?order=key&limit=2&after=k698x")) == "\"k699\",\"k7\"|\"k7\"")
    node.checkAtRest()
  }

  @Test("the limit on visited slots does not apply to sorted listings")
  func tooLarge() {
    var limits = TestNode.limits
    limits.listingSlots = 512
    let node = TestNode(cores: 2, limits: limits)
    let client = node.connect()
    for n in 0..<9_000 { client.send(request("PUT", "/v1/maps/\(n < 7_000 ? "small" : "large")/k\(n)", body: "1")) }
    for n in 0..<20_000 { client.send(request("PUT", "/v1/maps/large/l\(n)", body: "1")) }
    node.settle()
    #expect(node.ask("GET", "/v1/maps/small?order=-value&limit=1").status == 200)
    let answer = node.ask("GET", "/v1/maps/large?order=-value&limit=1")
    #expect(next(answer) == #""1/k7000""#)
    node.checkAtRest()
  }

  @Test("a large atomic map can be listed in hash order")
  func hashOrder() {
    var limits = TestNode.limits
    limits.listingSlots = 512
    let node = TestNode(limits: limits)
    #expect(node.ask("PUT", "/v1/maps/bank", body: "{\"mode\":\"atomic\"}").status == 200)
    let client = node.connect()
    for n in 0..<13_000 { client.send(request("PUT", "/v1/maps/bank/k\(n)", body: "1")) }
    node.settle()
    var (keys, after) = (Set<Substring>(), "")
    for _ in 0..<200 where after != "null" {
      let page = list(node.ask("GET", "/v1/maps/bank?order=hash&after=\(after)")).split(separator: "|")
      keys.formUnion(page.dropLast().flatMap { $0.split(separator: ",") })
      after = page.last?.filter { $0 != "\"" } ?? ""
    }
    #expect(keys.count == 13_000 && after == "null")
    node.checkAtRest()
  }

  @Test(
    "what isn't an order, a limit or a place is refused",
    arguments: [
      "order=foo", "order=-hash", "order=", "order=-", "order=values", "values=maybe", "values=", "limit=0", "limit=x",
      "order=value&after=x", "order=value&after=x/y", "values=true&after=x", "sort=key",
    ])
  func badQueries(query: String) {
    let node = TestNode()
    let answer = node.ask("GET", "/v1/maps/m?\(query)")
    #expect(answer.status == 400 && answer.text.contains("\"detail\":\""))
    node.checkAtRest()
  }

  @Test("nodes with different numbers of cores sort what all of them have", arguments: [[1, 3, 2], [1, 1, 1]])
  func cluster(cores: [Int]) {
    let cluster = TestCluster(3, coreCounts: cores)
    cluster.settle()
    let client = cluster.nodes[0].connect()
    for n in 0..<300 { client.send(request("PUT", "/v1/maps/m/k\(n)", body: "\(n * 7 % 300)")) }
    cluster.settle()
    #expect(client.takeAnswers().allSatisfy { $0.status == 201 })
    let wanted = (0..<300).sorted { $0 * 7 % 300 > $1 * 7 % 300 }.prefix(10).map { "k\($0)" }
    for node in 0..<3 {
      let answer = send(cluster, node, "GET", "/v1/maps/m?order=-value&limit=10").first
      #expect(answer?.text.parts(between: "{\"key\":\"", and: "\"") == wanted)
      #expect(answer?.text.parts(between: "\"value\":\"", and: "\"") == (290..<300).reversed().map { "\($0)" })
      let all = send(cluster, node, "GET", "/v1/maps/m?values=true").first?.text ?? ""
      #expect(all.parts(between: "{\"key\":\"", and: "\"").sorted() == (0..<300).map { "k\($0)" }.sorted())
    }
    for n in 10..<40 { client.send(request("PUT", "/v1/maps/large/\(n)", [], bytes(60_000, n))) }
    cluster.settle()
    #expect(client.takeAnswers().allSatisfy { $0.status == 201 })
    for node in 0..<3 {
      var keys: [String] = []
      for _ in 0..<30 where keys.count < 30 {
        let target = "/v1/maps/large?values=true&order=key&after=\(keys.last ?? "")"
        keys += (send(cluster, node, "GET", target).first?.text ?? "").parts(between: "{\"key\":\"", and: "\"")
      }
      #expect(keys == (10..<40).map { "\($0)" })
    }
    cluster.checkAtRest()
  }

  @Test("while a released node is a member, values and order are refused")
  func released() {
    var group = ControlGroup()
    for level in [1, 0, 1] { group.start(level: UInt8(level)) }
    #expect(group.run { $0.active().count == 3 })
    let node = TestNode()
    node.adopt(ClusterView(group.nodes[0]))
    for query in ["values=true", "order=key", "order=-value"] {
      let answer = node.ask("GET", "/v1/maps/m?\(query)")
      #expect(answer.status == 503 && answer.text.contains("requires version 0.2.0 or later"))
    }
  }
}

extension String {
  /// What stands before the first occurrence of a text.
  fileprivate func components(upTo text: String) -> String {
    String(decoding: Array(utf8).prefix(firstOffset(of: Array(text.utf8), in: Array(utf8)) ?? .max), as: UTF8.self)
  }

  /// What stands behind it.
  fileprivate func components(behind text: String) -> String {
    String(decoding: Array(utf8).dropFirst(components(upTo: text).utf8.count + text.utf8.count), as: UTF8.self)
  }

  /// All that stands between two texts, wherever they occur.
  fileprivate func parts(between start: String, and end: Character) -> [String] {
    split(separator: start, omittingEmptySubsequences: false).dropFirst().map { String($0.prefix { $0 != end }) }
  }
}
