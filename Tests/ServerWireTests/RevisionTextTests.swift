import Testing

@testable import ServerWire
@testable import Wire
@testable import WireTestSupport

@Suite("Revisions, entity tags and growing text")
struct RevisionTextTests {
  @Test("a text of pieces grows with them, whatever room was made for it")
  func textWriter() {
    for room in [0, 1, 100, 100_000] {
      var writer = TextWriter(room: room)
      var expected: [UInt8] = []
      for piece in 0..<300 {
        let bytes = [UInt8](repeating: UInt8(piece % 250), count: piece)
        expected += bytes
        if piece % 2 == 0 { writer.append(bytes) }
        if piece % 2 == 1 {
          writer.write(atMost: piece + 5) { room in
            for (place, byte) in bytes.enumerated() { room[place] = byte }
            return piece
          }
        }
      }
      let text = writer.finish()
      #expect(text.elementsEqual(expected))
      text.deallocate()
    }
    _ = TextWriter(room: 10)  // gives its memory back
  }

  @Test("revisions are printed and read back; only the printed form is one")
  func revisions() {
    for (p, e, o) in [(17, 1, 42), (0, 0, 0), (1023, .max, .max)] as [(UInt16, UInt32, UInt64)] {
      let revision = Revision(partition: PartitionID(p), epoch: Epoch(e), offset: Offset(o))
      let text = written(Text.maximumRevision) { Text.writeRevision(revision, to: $0) }
      #expect(text == "\(p)-\(e)-\(o)")
      #expect(reading(text) { Text.parseRevision($0, $1) } == revision)
    }
    var power: UInt64 = 1
    while power <= 1_000_000_000_000 {
      for near in [power - 1, power, power + 1, power * 7] {
        let revision = Revision(partition: PartitionID(UInt16(near % 1024)), epoch: Epoch(1), offset: Offset(near))
        let text = written(Text.maximumRevision) { Text.writeRevision(revision, to: $0) }
        #expect(text == "\(near % 1024)-1-\(near)")
      }
      power *= 10
    }
    for number in stride(from: 0, to: 10_000, by: 7) {
      let revision = Revision(partition: PartitionID(0), epoch: Epoch(1), offset: Offset(UInt64(number * 10_001)))
      #expect(written(Text.maximumRevision) { Text.writeRevision(revision, to: $0) } == "0-1-\(number * 10_001)")
    }
    let junk = [
      "", "17", "17-1", "17-1-", "-1-42", "17--42", "17-1-42-", "17-1-42-1", "017-1-42", "17-01-42", "17-1-042",
      "1024-1-1", "1-4294967296-1", "1-1-18446744073709551616", "a-b-c", " 1-1-1", "1-1-1 ", "+1-1-1", "--", "---",
    ]
    for text in junk { #expect(reading(text) { Text.parseRevision($0, $1) } == nil, "\(text)") }
  }

  @Test(
    "entity tag lists",
    arguments: [
      ("\"17-1-42\"", true, true), ("*", true, true), ("W/\"17-1-42\"", false, true), ("\"17-1-43\"", false, false),
      ("\"a\", \"17-1-42\"", true, true), (",, \"a\" ,\t\"17-1-42\",", true, true), ("\"\"", false, false),
      ("W/\"a\",W/\"17-1-42\"", false, true), ("\"17-1-42\", W/\"17-1-42\"", true, true), ("\"a,b\"", false, false),
      ("\"\u{E9}\"", false, false), ("\"017-1-42\"", false, false),
    ])
  func entityTags(text: String, strong: Bool, weak: Bool) {
    let current = Revision(partition: PartitionID(17), epoch: Epoch(1), offset: Offset(42))
    #expect(reading(text) { EntityTagCondition.matches($0, $1, current: current, weak: false) } == strong)
    #expect(reading(text) { EntityTagCondition.matches($0, $1, current: current, weak: true) } == weak)
    #expect(reading(text) { EntityTagCondition.matches($0, $1, current: nil, weak: true) } == false)
  }

  @Test(
    "lists that aren't entity tags",
    arguments: [
      "", ",", "17-1-42", "\"a", "a\"", "\"a\"\"b\"", "\"a\" \"b\"", "w/\"a\"", "W/", "W", "*, \"a\"", "**", "\"a b\"",
      "\"a\", *",
    ])
  func badEntityTags(text: String) {
    let current = Revision(partition: PartitionID(17), epoch: Epoch(1), offset: Offset(42))
    #expect(reading(text) { EntityTagCondition.matches($0, $1, current: current, weak: true) } == nil)
  }
}
