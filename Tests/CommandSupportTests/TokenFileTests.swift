import Testing

@testable import CommandSupport

@Suite struct TokenFileTests {
  let first = String(repeating: "a", count: 16)
  let second = String(repeating: "b", count: 16)

  @Test("roles and prefixes are read despite comments and CRLF")
  func parses() throws {
    let tokens = try TokenFile.parse(Array("# tokens\r\nREAD \(first)\r\nwrite \(second) shop-* cart # why\r\n".utf8))
    #expect(tokens.map(\.role) == [.read, .write])
    #expect(tokens.map(\.prefixes) == [[], [Array("shop-".utf8), Array("cart".utf8)]])
  }

  @Test("a client prefers the strongest token that is valid for all maps")
  func best() throws {
    #expect(try TokenFile.best(Array("write \(first)\nadmin \(second) shop-\n".utf8)) == Array(first.utf8))
  }

  @Test("an error names the line but not the token")
  func duplicate() {
    let error = #expect(throws: SettingError.self) { try TokenFile.parse(Array("read \(first)\nadmin \(first)".utf8)) }
    #expect(error?.sentence == "line 2 repeats the token of line 1")
  }
}
