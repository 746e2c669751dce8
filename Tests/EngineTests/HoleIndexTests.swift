import Testing

@testable import ClusterTestSupport
@testable import Engine

@Suite struct HoleIndexTests {
  @Test("it finds the same run as a search through all pages", arguments: [8, 100, 700])
  func firstFit(longest: Int) {
    var (index, isFree, random) = (HoleIndex(), [Bool](repeating: false, count: 3_000), TestRandom(seed: 1))
    for step in 0..<1_000 {
      let start = random.below(min(2_000, 10 + 10 * step))
      let (run, frees) = (start..<start + 1 + random.below(longest), random.chance(2))
      if frees { index.insert(run) } else { index.remove(run) }
      for page in run { isFree[page] = frees }
      let count = 1 + random.below(min(2 * longest, HoleIndex.longest))
      let expected = isFree.split(separator: false).first { $0.count >= count }
      #expect(index.first(atLeast: count) == expected?.indices.prefix(HoleIndex.longest))
    }
  }
}
