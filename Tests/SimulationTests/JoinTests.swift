import Testing

@testable import Simulator

@Suite struct JoinTests {
  @Test("no request to a ready node fails while nodes join", arguments: 1...6)
  func promises(seed: UInt64) {
    let report = World.run(.joins(seed))
    #expect(report.violation == nil)
    #expect(report.operations > 1000 && report.convergence != nil)
  }
}
