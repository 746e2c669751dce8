import Engine
import Testing

@testable import ControlPlane
@testable import Simulator
@testable import Topology

/// Faults that leave a node's heartbeats intact, with default timeouts and for longer than `evictAfter`.
@Suite struct PartialFaultTests {
  @Test("the cluster keeps its promises", arguments: PartialFault.Kind.allCases)
  func promises(kind: PartialFault.Kind) {
    let report = World.run(.partialFaults(1, kind: kind))
    #expect(report.violation == nil)
    #expect(report.faults.partialFaults == 1 && report.convergence != nil)
  }

  #if DEBUG
    struct Bug: Sendable, CustomTestStringConvertible {
      var control: Mutation?
      var data: ReplicationMutation?
      let kind: PartialFault.Kind
      let catcher: Violation.Invariant

      var testDescription: String { (control.map { "\($0)" } ?? "\(data!)") + ", \(kind.rawValue)" }
    }

    static let bugs = [
      Bug(control: .lowersFactorToOne, kind: .stop, catcher: .noLoneMajority),
      Bug(control: .leavesBesideSilence, kind: .departure, catcher: .noLoneMajority),
      Bug(control: .ignoresFaults, kind: .pairCut, catcher: .failsOver),
      Bug(control: .ignoresFaults, kind: .unreplicatedCut, catcher: .failsOver),
      Bug(control: .ignoresFaults, kind: .stuckCore, catcher: .truthfulProbes),
      Bug(control: .leasesDownMembers, kind: .stuckCore, catcher: .truthfulProbes),
      Bug(control: .returnsAtOnce, kind: .flapping, catcher: .failsOver),
      Bug(control: .skipsProbation, kind: .flapping, catcher: .failsOver),
      Bug(control: .toleratesLossyLinks, kind: .lossyNode, catcher: .failsOver),
      Bug(control: .forgetsSlowLinks, kind: .twoSlowNodes, catcher: .failsOver),
      Bug(control: .keepsCutOffOwners, kind: .groupCut, catcher: .failsOver),
      Bug(control: .bridgesWithoutStandIns, kind: .lateGroupCut, catcher: .failsOver),
      Bug(control: .keepsLeadership, kind: .leaderCut, catcher: .failsOver),
      Bug(control: .waitsForDownMembers, kind: .stop, catcher: .stops),
      Bug(control: .abandonsRunningMembers, kind: .handOver, catcher: .stops),
      Bug(data: .skipsLinkProbe, kind: .blackHole, catcher: .truthfulProbes),
      Bug(data: .ignoresSlowProgress, kind: .slowLinks, catcher: .failsOver),
      Bug(data: .toleratesSlowLinks, kind: .slowNode, catcher: .failsOver),
      Bug(data: .sendsValuesWhole, kind: .slowLinks, catcher: .failsOver),
    ]

    @Test("reverting a fix breaks a promise", arguments: bugs)
    func planted(bug: Bug) {
      expectCaught(bug.testDescription, by: [bug.catcher], seeds: 1..<60) { seed in
        var options = SimulationOptions.partialFaults(seed, kind: bug.kind)
        options.replicationMutation = bug.data
        options.settings.mutation = bug.control
        return options
      }
    }
  #endif
}
