import Basics
import Testing

@testable import Engine

@Suite struct LinkFlowTests {
  /// What two links must each move in 2.5 s at the default rate.
  private let quota = 640 << 10

  /// The sender's clock is 7 s ahead. Its last ping was sent during congestion, and has arrived after `delay`.
  private func isBusy(_ bytes: Int, delay: UInt64 = 3000, isLongValue: Bool = false, links: Int = 2) -> Bool {
    var flow = LinkFlow()
    flow.pinged(id: 8000, isCongested: false, Limits(), now: 1000)
    flow.pinged(id: 12_000 - delay, isCongested: true, Limits(), now: 5000)
    return flow.received(bytes, isLongValue: isLongValue, links: links, Limits(), now: 5100)
  }

  @Test("a congested direction is busy if it moves its share of the minimum rate")
  func rates() {
    #expect(isBusy(quota) && !isBusy(quota - 1))
    #expect(isBusy(quota / 8, links: 16))
  }

  @Test("a fast direction does not excuse a slow one")
  func timelyInput() { #expect(!isBusy(10 * quota, delay: 100)) }

  @Test("a long value may cross at any rate")
  func longValue() { #expect(isBusy(1, isLongValue: true)) }
}
