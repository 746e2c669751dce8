import CommandSupport
import Testing

@testable import Commands

@Suite struct InputTests {
  @Test("a quoted CSV cell may contain delimiters and line breaks")
  func quotedCell() {
    var scanner = CSVScanner()
    Array("k,\"a,\n\"\"b\"\r\nnext".utf8).withUnsafeBytes { input in
      #expect(scanner.scan(input, from: 0, isLast: false) == input.count - 4)
      #expect(scanner.cells.map { input.part($0.range).string } == ["k", "a,\n\"\"b"])
    }
    #expect(scanner.cells.map(\.hasEscapes) == [false, true])
    #expect(scanner.innerLineBreaks == 1)
  }

  @Test("an unclosed quote is an error only at the end of the input")
  func unclosedQuote() {
    var scanner = CSVScanner()
    Array("k,\"ab".utf8).withUnsafeBytes { input in
      #expect(scanner.scan(input, from: 0, isLast: false) == nil)
      #expect(scanner.error == nil)
      #expect(scanner.scan(input, from: 0, isLast: true) == input.count)
      #expect(scanner.error != nil)
    }
  }

  @Test("UTF-16 is decoded wherever the input is split", arguments: 1..<8)
  func utf16(split: Int) throws {
    let input: [UInt8] = [0xFF, 0xFE, 0x61, 0, 0x3D, 0xD8, 0x00, 0xDE]
    var decoder = LineDecoder()
    let output = try [Array(input[..<split]), Array(input[split...]), []].flatMap { try decoder.decode($0) }
    #expect(output == Array("a\u{1F600}".utf8))
  }

  @Test("truncated UTF-16 is rejected")
  func truncatedUTF16() throws {
    var decoder = LineDecoder()
    _ = try decoder.decode([0xFF, 0xFE, 0x61])
    #expect(throws: ClientFailure.self) { try decoder.decode([]) }
  }
}
