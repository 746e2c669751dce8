import KVClientCore
import Testing
import Wire

@Suite struct TagTableTests {
  @Test("it has the same values as a dictionary, whatever comes and goes", arguments: [UInt64(0), 16])
  func values(shift: UInt64) {
    var (table, wanted) = (TagTable<Int>(), [UInt64: Int]())
    var random = SplitMix64(seed: 7)
    for step in 0..<20_000 {
      // Many at first, and then fewer and fewer.
      let tag = (random.next() % 300) << shift
      if wanted[tag] == nil, random.next() % 20_000 > step {
        wanted[tag] = step
        table.insert(step, tag)
      } else {
        #expect(table.remove(tag) == wanted.removeValue(forKey: tag))
      }
      #expect(table[tag] == wanted[tag] && table.count == wanted.count)
    }
    for tag in UInt64(0)..<300 { #expect(table[tag << shift] == wanted[tag << shift]) }
    #expect(table.tags == wanted.keys.sorted() && table.isEmpty == wanted.isEmpty)
  }
}
