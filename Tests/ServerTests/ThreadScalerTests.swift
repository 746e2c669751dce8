import Testing

@testable import Server

@Suite struct ThreadScalerTests {
  /// The number of threads after a thread has had this load for so long.
  private func threads(cores: Int, percent: UInt64, milliseconds: UInt64) -> Int {
    var (scaler, threads) = (ThreadScaler(cores: cores), 1)
    for now in (0...milliseconds).map({ $0 * 1_000_000 }) {
      guard let more = scaler.grow(from: threads, .init(now: now, threadTime: now * percent / 100)) else { continue }
      threads = more
      scaler.restart()
    }
    return threads
  }

  @Test("saturation activates all cores within 100 ms", arguments: [2, 6, 8, 64])
  func saturation(cores: Int) { #expect(threads(cores: cores, percent: 100, milliseconds: 80) == cores) }

  @Test("a short burst or a load that one thread carries activates none")
  func moderate() {
    #expect(threads(cores: 8, percent: 100, milliseconds: 15) == 1)
    #expect(threads(cores: 8, percent: 75, milliseconds: 1000) == 1)
  }

  private func reviewed(_ percentages: [UInt64], connections: Int = 0) -> Int {
    var scaler = ThreadScaler(cores: 8)
    let count = percentages.count
    #expect(scaler.review(threads: count, threadTimes: percentages.map { _ in 7 }, connections: 0, now: 0) == count)
    let times = percentages.map { 7 + $0 * 10_000_000 }
    return scaler.review(threads: count, threadTimes: times, connections: connections, now: 1_000_000_000)
  }

  @Test("threads merge as far as the busiest stays below 60 %")
  func merging() {
    #expect(reviewed([1, 1, 1, 1, 1, 1, 1, 1]) == 1)
    #expect(reviewed([10, 10, 10, 10, 10, 10, 10, 10]) == 2)
    #expect(reviewed([40, 0, 40, 0, 0, 0, 0, 0]) == 4)
    #expect(reviewed([70, 0, 0, 0, 0, 0, 0, 0]) == 8)
  }

  @Test("many connections need several threads, even if they are idle")
  func connections() {
    #expect(reviewed([0], connections: 10_000) == 4)
    #expect(reviewed([0], connections: 1_000_000) == 8)
  }
}
