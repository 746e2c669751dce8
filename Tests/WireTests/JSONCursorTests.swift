import Testing

@testable import Wire

@Suite("Validation during JSON edits") struct JSONCursorTests {
  @Test("reports the same error as the scanner")
  func damagedDocuments() throws {
    var random: SplitMix64 = SplitMix64(seed: 1)
    for _ in 0..<2_000 {
      let valid: [UInt8] = randomDocument(&random, size: 8)
      var document: [UInt8] = valid
      document[random.below(document.count)] = utf8(#"{}[],:" x"#).randomElement(using: &random)!
      if random.permille(300) { document.removeLast(random.below(document.count)) }
      guard let error: JSONSyntaxError = syntaxError(document) else { continue }
      #expect(refusal { _ = try selectedRange("/0/a", in: document) }?.cause == .document(error))
      #expect(refusal { _ = try merge(valid, into: document) }?.cause == .document(error))
      #expect(refusal { _ = try patch(utf8("[]"), document) }?.cause == .document(error))
    }
  }
}
