import Testing

@testable import Wire

@Suite("Shared parts of a JSON tree") struct JSONSharingTests {
  /// The operations of a test, applied to a tree that is never compacted.
  private enum Edit {
    case add(String, String)
    case remove(String)
    case copy(String, to: String)
    case test(String, String)

    var operation: String {
      switch self {
      case .add(let path, let value): #"{"op":"add","path":"\#(path)","value":\#(value)}"#
      case .remove(let path): #"{"op":"remove","path":"\#(path)"}"#
      case .copy(let from, let path): #"{"op":"copy","from":"\#(from)","path":"\#(path)"}"#
      case .test(let path, let value): #"{"op":"test","path":"\#(path)","value":\#(value)}"#
      }
    }

    func apply(to tree: inout JSONTree) throws {
      func at<R>(_ path: String, _ body: (JSONPointer) throws -> R) throws -> R {
        try utf8(path).withUnsafeBytes { try body(JSONPointer($0)) }
      }
      switch self {
      case .add(let path, let value):
        try withJSON(utf8(value)) { new in try at(path) { try tree.put(tree.load(new), at: $0) } }
      case .remove(let path): try at(path) { try tree.remove($0) }
      case .copy(let from, let path):
        let value: JSONTree.Value = try at(from) { try tree.value(at: $0) }
        try at(path) { try tree.put(tree.copy(value), at: $0) }
      case .test(let path, let value):
        try withJSON(utf8(value)) { expected in try at(path) { try tree.test($0, equals: expected) } }
      }
    }
  }

  private func operations(_ edits: [Edit]) -> String { "[" + edits.map(\.operation).joined(separator: ",") + "]" }

  private func repeated(_ text: String, _ count: Int) -> String { String(repeating: text, count: count) }

  private func tree(_ document: String) throws -> JSONTree {
    let bytes: UnsafeMutableRawBufferPointer = .allocate(byteCount: document.utf8.count, alignment: 1)
    defer { bytes.deallocate() }
    bytes.copyBytes(from: document.utf8)
    return try JSONTree(validating: UnsafeRawBufferPointer(bytes), JSONLimits())
  }

  /// Checks that a round of edits, after the first few, reads and allocates little, however large the document is.
  private func expectCheap(_ round: [Edit], in document: String, at location: SourceLocation = #_sourceLocation) throws
  {
    var tree: JSONTree = try tree(document)
    var costs: [Int] = []
    for _ in 0...105 {
      for edit in round { try edit.apply(to: &tree) }
      costs.append(tree.readBytes + tree.byteCount + tree.source.bytes.byteCount)
    }
    #expect((costs[105] - costs[5]) / 100 < 1_000 * round.count, sourceLocation: location)
    let longest: [Edit] = Array(Array(repeating: round, count: 10_000 / round.count).joined())
    #expect(refusal { _ = try patch(operations(longest), document) } == nil, sourceLocation: location)
  }

  @Test("make it cheap to edit and copy a large container in turn")
  func editAndCopy() throws {
    let array: String = "[" + repeated("0,", 50_000) + "0]"
    try expectCheap([.add("/a/7", "1"), .copy("/a", to: "/b"), .remove("/a/40000")], in: #"{"a":\#(array)}"#)
    let object: String = "{" + (0..<10_000).map { #""\#($0)":0"# }.joined(separator: ",") + "}"
    try expectCheap([.copy("/a", to: "/b"), .remove("/b/7"), .add("/b/x", "1")], in: #"{"a":\#(object)}"#)
    // Only the discarded copies enter the inner array.
    let round: [Edit] = [.copy("/a", to: "/b"), .add("/b/0", "1"), .remove("/b/2/7")]
    try expectCheap(round, in: #"{"a":[0,\#(array)]}"#)
  }

  @Test("make a test cost as much as the expected value")
  func longTexts() throws {
    let space: String = repeated(" ", 100_000)
    try expectCheap([.test("/0", "1")], in: "[1." + repeated("0", 100_000) + "]")
    try expectCheap([.test("", #"[{"a":1},2]"#)], in: #"[\#(space){"a"\#(space):1},2\#(space)]"#)
    try expectCheap(
      [.add("/b", "2"), .test("", #"{"b":2,"a":1}"#)], in: "{" + repeated(#""a":0,"#, 20_000) + #""a":1}"#)
  }

  @Test("find differences in a value that is much longer than the expected one")
  func differences() throws {
    let space: String = repeated(" ", 200)
    let document: String = #"[{"a":0,"a":1.\#(repeated("0", 200)),"b":[\#(space)]},"\#(repeated("x", 200))"]"#
    let tests: [Edit] = [
      .test("/0", #"{"a":0,"b":[]}"#), .test("/0", #"{"a":1}"#), .test("/0", #"{"a":1,"c":[]}"#), .test("/0/b", "[1]"),
      .test("/0/b", "{}"), .test("/1", #""x""#), .test("", #"[{"a":1,"b":[]}]"#),
    ]
    // These tests use up the allowance for comparing texts.
    let equal: [Edit] = [.test("/0", #"{"b":1,"a":1,"b":[]}"#), .test("/0/a", "1"), .test("/0/b", "[]")]
    for test in tests {
      let edits: String = operations(equal + [test])
      #expect(refusal { _ = try patch(edits, document) } == JSONEditError(.testFailed, operation: 3))
    }
  }

  @Test("make it cheap to remove duplicates, and to edit beside long names")
  func names() throws {
    let duplicates: String = repeated(#" "a":0 ,"#, 10_000)
    let round: [Edit] = [.copy("/o", to: "/p"), .remove("/p/a"), .test("/p", #"{"b":1}"#)]
    try expectCheap(round, in: #"{"o":{\#(duplicates)"b":1,\#(duplicates)"a":1}}"#)
    try expectCheap([.add("/a", "1"), .remove("/a")], in: #"{"\#(repeated("x", 100_000))":1}"#)
  }

  @Test("are freed when copies have used much memory")
  func compaction() throws {
    var tree: JSONTree = try tree(repeated("[", 100) + "0" + repeated("]", 100))
    var rounds: Int = 0
    while rounds < 1_000, !tree.needsCompaction {
      for edit: Edit in [.copy("", to: ""), .add(repeated("/0", 100), "1")] { try edit.apply(to: &tree) }
      rounds += 1
    }
    let bytes: Int = tree.byteCount
    #expect(rounds > 10 && bytes < 2 << 20)
  }

  @Test("give the same bytes and errors as one splice for each operation", arguments: 0..<8)
  func splices(seed: Int) throws {
    var random: SplitMix64 = SplitMix64(seed: UInt64(seed))
    var limits: JSONLimits = JSONLimits()
    (limits.depth, limits.result) = (6, 3_000)
    for _ in 0..<10 {
      let document: [UInt8] = utf8(#"{"a":\#(container(&random)),"b":\#(container(&random))}"#)
      var (expected, edits): ([UInt8], [Edit]) = (document, [.copy("/a", to: "/a")])
      for _ in 0..<150 {
        let edit: Edit = randomEdit(&random)
        do {
          expected = try patch(utf8(operations([edit])), expected, limits: limits)
          edits.append(edit)
        } catch let error as JSONEditError {
          guard case .limit = error.cause else { continue }
          let found: JSONEditError? = refusal {
            _ = try patch(utf8(operations(edits + [edit])), document, limits: limits)
          }
          #expect(found == JSONEditError(error.cause, operation: edits.count))
        }
      }
      #expect(try text(patch(utf8(operations(edits)), document, limits: limits)) == text(expected))
    }
  }

  /// An array, or an object with many duplicates, with white space around each entry.
  private func container(_ random: inout SplitMix64) -> String {
    let (isObject, names): (Bool, Int) = (random.permille(700), [2, 5, 40][random.below(3)])
    let spaces: [String] = ["", " ", "\n", "\t\r"]
    let entries: [String] = (0...random.below(40)).map { _ in
      let label: String = isObject ? #""\#(random.below(names))":"# : ""
      let value: String = ["1", "[2]", "[[3]]", #"{"0":4 , "0":5}"#][random.below(4)]
      return spaces[random.below(4)] + label + value + spaces[random.below(4)]
    }
    return (isObject ? "{" : "[") + entries.joined(separator: ",") + (isObject ? "}" : "]")
  }

  private func randomEdit(_ random: inout SplitMix64) -> Edit {
    func path(_ tokens: Int) -> String {
      (0..<tokens).reduce(random.permille(500) ? "/a" : "/b") { path, _ in
        path + "/\(random.below(random.permille(700) ? 5 : 40))"
      }
    }
    switch random.below(10) {
    case 0: return .add(path(random.below(2)), container(&random))
    case 1, 2: return .add(path(1 + random.below(2)), "6")
    case 3, 4, 5: return .copy(path(random.below(2)), to: path(random.below(3)))
    default: return .remove(path(1 + random.below(2)))
    }
  }
}
