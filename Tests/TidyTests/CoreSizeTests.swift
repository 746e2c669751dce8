import Testing

@Suite struct CoreSizeTests {
  @Test("Core does not grow")
  func limits() throws {
    let size = coreSize(try Repository().sources { $0.hasPrefix("Sources/Engine/") && $0.hasSuffix(".swift") })
    #expect(size.files > 0 && size.exposed > 0)
    for finding in coreFindings(size, limit: .limit) { Issue.record("\(finding)") }
    if size != .limit { print("Core measures \(size)") }
  }

  @Test("members, files and calls into later folders are counted, and nothing else")
  func counting() {
    let early = """
      extension Core {
        @inline(__always) mutating func first(_ own: Int) {
          later(self.later(1))  // later()
          other.later("later()")
          hidden()
          both()
        }
        private var computed: Int { core.later() }
        func both(later: () -> Void) { later() }
        struct Nested {
          func inner() { later() }
        }
      }
      extension CoreConfiguration {
        func foreign() { later() }
      }
      """
    let late = """
      package struct Core: ~Copyable {
        var stored = 0
        func later() { first(1) }
        func both() {}
        fileprivate func hidden() {}
      }
      """
    let size = coreSize([
      ("Sources/Engine/HTTP/A.swift", early), ("Sources/Engine/Core/B.swift", late),
      ("Sources/Engine/Store/C.swift", "struct Store {\n  func put() {}\n}\n"),
    ])
    #expect(size == CoreSize(members: 6, exposed: 4, files: 2, forwardCalls: 3))
  }

  @Test("each count above its limit is found")
  func excess() {
    #expect(coreFindings(.limit, limit: .limit) == [] && coreFindings(CoreSize(), limit: .limit) == [])
    for count in [\CoreSize.members, \.exposed, \.files, \.forwardCalls] {
      var size = CoreSize.limit
      size[keyPath: count] += 1
      #expect(coreFindings(size, limit: .limit).count == 1)
    }
  }
}
