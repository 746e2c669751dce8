import Testing
import Wire

@testable import KVClientCore

struct KeyTableTests {
  @Test("it has the same values as a dictionary, and removed keys take bounded memory", arguments: [UInt64(5), 500])
  func values(keys: UInt64) {
    var (table, wanted) = (KeyTable<Int>(), [String: Int]())
    var random = SplitMix64(seed: 7)
    for step in 0..<20_000 {
      let number = random.next() % keys
      let key = String(repeating: "\(number)", count: Int(number % 9))
      #expect(table[Array(key.utf8)] == wanted[key])
      // Many at first, and then fewer and fewer.
      wanted[key] = random.next() % 20_000 > step ? step : nil
      table[Array(key.utf8)] = wanted[key]
      guard step % 100 == 0 else { continue }
      #expect(table.dictionary == wanted && table.count == wanted.count)
      #expect(table.keys.count <= 2 * wanted.keys.joined().count)
    }
  }
}
