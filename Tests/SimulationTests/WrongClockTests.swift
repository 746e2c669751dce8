import Testing

@testable import Simulator

@Suite("A restart with wrong clocks")
struct WrongClockTests {
  @Test("a lock lasts as long as promised", arguments: [UInt64](1...4))
  func promises(seed: UInt64) {
    let report = World.run(.wrongClock(seed))
    #expect(report.violation == nil && report.convergence != nil)
  }
}
