import Testing

@testable import Wire

@Suite("Long JSON patches") struct JSONTreeTests {
  private func array(_ elements: [String]) -> String { "[" + elements.joined(separator: ",") + "]" }

  private func operation(_ name: String, _ path: String, from: String = "", value: String = "0") -> String {
    #"{"op":"\#(name)","path":"\#(path)","from":"\#(from)","value":\#(value)}"#
  }

  @Test("insert and remove anywhere in a long array")
  func longArray() throws {
    var random: SplitMix64 = SplitMix64(seed: 1)
    var elements: [String] = (0..<9_000).map { "\($0)" }
    let document: String = array(elements)
    let operations: [String] = (0..<10_000).map { step in
      let index: Int = step % 2 == 0 ? 0 : random.below(elements.count)
      if random.permille(300) {
        elements.remove(at: index)
        return operation("remove", "/\(index)")
      }
      elements.insert("-\(step)", at: index)
      return operation("add", "/\(index)", value: "-\(step)")
    }
    #expect(try patch(array(operations), document) == array(elements))
  }

  @Test("give the same bytes as single pointer edits of a wide object with duplicates")
  func wideObject() throws {
    var random: SplitMix64 = SplitMix64(seed: 2)
    let members: [String] = (0..<60).map { "\n\(text(randomString("k\(random.below(40))", &random))) : \($0)\t" }
    let document: String = " {" + members.joined(separator: ",") + "} "
    var expected: String = document
    var operations: [String] = []
    for step in 0..<300 {
      let path: String = "/k\(random.below(50))"
      let removes: Bool = try get(path, in: expected) != nil && random.permille(600)
      expected = try removes ? remove(path, from: expected) : set(path, in: expected, to: "\(step)")
      operations.append(operation(removes ? "remove" : "add", path, value: "\(step)"))
      if step % 20 == 0 { operations.append(operation("test", "", value: expected)) }
    }
    #expect(try patch(array(operations), document) == expected)
  }

  @Test("copy, edit, move and test large values without changing the original")
  func largeValues() throws {
    let one: String = "1." + String(repeating: "0", count: 100_000)
    let document: String = #"{"a":\#(array([one] + Array(repeating: "2", count: 10_000)))}"#
    let round: [String] = [
      operation("copy", "/b", from: "/a"), operation("remove", "/b/0"), operation("move", "/c", from: "/b"),
      operation("test", "/a/0", value: "1"), operation("test", "/c/0", value: "2"), operation("remove", "/c"),
    ]
    #expect(try patch(array((0..<1_000).flatMap { _ in round }), document) == document)
  }

  @Test("continue after the tree is compacted")
  func compactedTree() throws {
    let (open, close): (String, String) = (String(repeating: "[", count: 128), String(repeating: "]", count: 128))
    let path: String = String(repeating: "/0", count: 128)
    let operations: [String] = (1...1_000).flatMap {
      [operation("copy", ""), operation("replace", path, value: "\($0)")]
    }
    #expect(try patch(array(operations), open + "0" + close) == open + "1000" + close)
    let failing: String = array(operations + [operation("test", path)])
    #expect(refusal { _ = try patch(failing, open + "0" + close) } == JSONEditError(.testFailed, operation: 2_000))
  }

  @Test("edit each of 10,000 nested records")
  func records() throws {
    func records(_ tags: String) -> String {
      array((0..<10_000).map { #"{"id":\#($0),"name":"abcdefgh","x":1,"a":{"k":1,"b":{"t":[\#(tags)],"c":"hello"}}}"# })
    }
    let operations: [String] = (0..<10_000).map { operation("add", "/\($0)/a/b/t/1") }
    #expect(try patch(array(operations), records("1,2")) == records("1,0,2"))
  }

  @Test("empty and refill the chunks of an array", arguments: [false, true])
  func emptyChunks(fromEnd: Bool) throws {
    let removals: [String] = (0..<8_192).map { operation("remove", "/\(fromEnd ? 8_191 - $0 : 0)") }
    let operations: [String] = removals + [operation("add", "/-"), operation("add", "/0", value: "2")]
    let space: String = String(repeating: " ", count: fromEnd ? 1 : 8_192)
    #expect(try patch(array(operations), array(Array(repeating: " 1", count: 8_192))) == "[2,0\(space)]")
  }

  @Test("edit at the maximum depth")
  func maximumDepth() throws {
    let (open, close): (String, String) = (String(repeating: "[", count: 127), String(repeating: "]", count: 127))
    let path: String = String(repeating: "/0", count: 127) + "/-"
    let numbers: [String] = (0..<300).map { "\($0)" }
    let operations: [String] = numbers.map { operation("add", path, value: $0) }
    #expect(try patch(array(operations), open + "[]" + close) == open + array(numbers) + close)
    let tooDeep: String = array(operations + [operation("add", path, value: "[]")])
    #expect(refusal { _ = try patch(tooDeep, open + "[]" + close) } == JSONEditError(.limit(.depth), operation: 300))
  }

  @Test("change paths of 131,072 segments in a document above 8 KiB, and any number in a smaller one")
  func segments() throws {
    let nested: String = String(repeating: "[", count: 128) + "0" + String(repeating: "]", count: 128)
    let large: String = nested + String(repeating: " ", count: 8 << 10)
    let change: String = operation("replace", String(repeating: "/0", count: 128), value: "0")
    #expect(try patch(array(Array(repeating: change, count: 1024)), large) == large)
    let tooMany: String = array(Array(repeating: change, count: 1025))
    #expect(refusal { _ = try patch(tooMany, large) } == JSONEditError(.limit(.segments), operation: 1024))
    #expect(try patch(tooMany, nested) == nested)
  }

  @Test("know that a value is shallower after its deepest part is removed")
  func depth() throws {
    var limits: JSONLimits = JSONLimits()
    limits.depth = 3
    let document: [UInt8] = utf8("[[1,[],2],[]]")
    let copy: String = operation("copy", "/1/0", from: "/0")
    let deep: [UInt8] = utf8(array([operation("remove", "/0/0"), copy]))
    #expect(refusal { _ = try patch(deep, document, limits: limits) }?.cause == .limit(.depth))
    let shallow: [UInt8] = utf8(array([operation("remove", "/0/1"), copy]))
    #expect(try text(patch(shallow, document, limits: limits)) == "[[1,2],[[1,2]]]")
  }

  @Test("merge many members into a large object")
  func largeMerge() throws {
    let large: String = #""large":"\#(String(repeating: "x", count: 1_000_000))""#
    let members: String = (0..<1_000).map { #""\#($0)":0"# }.joined(separator: ",")
    #expect(try merge("{\(members)}", into: "{\(large)}") == "{\(large),\(members)}")
  }
}
