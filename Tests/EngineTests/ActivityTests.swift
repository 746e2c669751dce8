import Basics
import Testing
import Wire

@testable import Engine

@Suite struct ActivityTests {
  private let second: UInt64 = 1_000_000_000

  /// Offers requests in a hundred batches per second. Returns the number of samples.
  @discardableResult
  private func offer(
    _ sampler: inout RequestSampler, rate: Int, seconds: Range<Int>, key: (Int) -> String
  ) -> Int {
    var samples = 0
    for tick in seconds.lowerBound * 100..<seconds.upperBound * 100 {
      let (now, batch) = (UInt64(tick) * second / 100, rate / 100)
      guard sampler.count(batch, now: now) else { continue }
      while let (index, weight) = sampler.choose(among: batch, now: now) {
        #expect((0..<batch).contains(index))
        samples += 1
        Array(key(tick * batch + index).utf8).withUnsafeBytes {
          sampler.add(KeyRef($0), .get, isWrite: false, bytes: 0, from: .none, weight: weight, now: now)
        }
      }
    }
    return samples
  }

  /// The report as another node receives it.
  private func report(_ sampler: borrowing RequestSampler, at time: UInt64) throws -> ActivityReport {
    var report = ActivityReport(node: .none)
    _ = report.addTraffic(sampler, [[]], now: time * second)
    return try report.encoded(rows: 10).withUnsafeBytes { try ActivityReport(decoding: $0) }
  }

  @Test("a key with 5 % of the traffic among ten million is named within 5 s", arguments: [1000, 50_000, 4_000_000])
  func hotKey(rate: Int) throws {
    for seed: UInt64 in 1...5 {
      var sampler = RequestSampler(seed: seed)
      offer(&sampler, rate: rate, seconds: 0..<20) { "k\($0 % 10_000_000)" }
      let samples = offer(&sampler, rate: rate, seconds: 20..<25) { $0 % 20 == 7 ? "hot" : "k\($0 % 10_000_000)" }
      let report = try report(sampler, at: 25)
      #expect(report.hotKeys.filter(\.isSignificant).map(\.target.key) == [Array("hot".utf8)])
      #expect(abs(Int(report.requests) - 10 * rate) < rate / 2)
      #expect(samples < 6 * Limits.samplesPerSecond)
    }
  }

  @Test("light traffic after a burst is counted exactly")
  func afterBurst() throws {
    var sampler = RequestSampler(seed: 1)
    #expect(offer(&sampler, rate: 4_000_000, seconds: 0..<1) { _ in "burst" } < 1000)
    offer(&sampler, rate: 100, seconds: 1..<14) { _ in "light" }
    #expect(try report(sampler, at: 14).hotKeys.map(\.reads) == [1000])
  }

  @Test("long keys overwrite old samples without garbling names or rates")
  func longKeys() throws {
    var sampler = RequestSampler(seed: 1)
    offer(&sampler, rate: 10_000, seconds: 0..<30) { String(repeating: "\($0 % 10)", count: 190 + $0 % 20) }
    let kept = sampler.samples(since: 0)
    let keys = kept.samples.map { sampler.target(of: $0).key }
    #expect(!kept.isComplete && keys.allSatisfy { Set($0).count == 1 })
    #expect(abs(Int(try report(sampler, at: 30).requests) - 100_000) < 5000)
  }

  @Test("a flood of failures is counted, but hides neither another status nor a slower request")
  func flood() {
    var log = RequestLog()
    func admit(_ status: UInt16, _ milliseconds: UInt64) -> Bool {
      log.admit(status: status, milliseconds: milliseconds, hasKey: true, second: 50)
    }
    #expect((0..<1000).count { _ in admit(503, 1) } == Limits.eventsPerSecond)
    #expect(admit(507, 1) && admit(503, 900))
    #expect(log.recentCount(second: 59) == 1002 && log.recentCount(second: 60) == 0)
  }
}
