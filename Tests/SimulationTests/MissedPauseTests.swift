import Testing

@testable import Simulator

/// A minority is cut off while the machines of the majority are paused.
@Suite struct MissedPauseTests {
  @Test("a lock lasts as long as promised, however the minority returns", arguments: [UInt64](1...4))
  func promises(seed: UInt64) {
    let report = World.run(.missedPause(seed))
    #expect(report.violation == nil && report.convergence != nil)
  }
}
