import Engine
import Testing

@testable import Simulator
@testable import Topology

/// An operator runs `kvd recover` on a minority that is only cut off.
@Suite struct MistakenRecoveryTests {
  static let catcher = Violation.Invariant.survivesSplit

  @Test("the majority keeps its writes, and takes the minority back", arguments: [UInt64](1...4))
  func promises(seed: UInt64) {
    let report = World.run(.mistakenRecovery(seed))
    #expect(report.violation == nil && report.convergence != nil)
  }

  #if DEBUG
    @Test("a branch that is forgotten with the leader is found")
    func plantedForgetting() {
      expectCaught("forgetsBranches", by: [Self.catcher], seeds: 1..<60) { seed in
        var options = SimulationOptions.mistakenRecovery(seed)
        options.settings.mutation = .forgetsBranches
        return options
      }
    }

    @Test("replication between the branches is found")
    func plantedLinks() {
      expectCaught("linksExcludedMembers", by: [Self.catcher], seeds: 1..<60) { seed in
        var options = SimulationOptions.mistakenRecovery(seed)
        options.replicationMutation = .linksExcludedMembers
        return options
      }
    }
  #endif
}
