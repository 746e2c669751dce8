import Journal
import Node
import Testing

@testable import Simulator

/// Whole clusters with data directories stop, crash and start again.
@Suite struct RestartTests {
  @Test(
    "saved data survives stops, power failures, disk faults and other clusters' files",
    arguments: [UInt64](1...8) + [109])
  func promises(seed: UInt64) {
    let report = World.run(.restarts(seed))
    #expect(report.violation == nil)
    #expect(report.convergence != nil)
  }

  @Test(
    "journals keep synced writes, and all others but those of the last second",
    arguments: [UInt64](1...6) + [24, 43, 100_090, 300_223])
  func journals(seed: UInt64) {
    let report = World.run(.powerFailures(seed))
    #expect(report.violation == nil)
    #expect(report.convergence != nil)
  }

  #if DEBUG
    static let catcher = Violation.Invariant.keepsSavedData

    // `SingleFailureTests` plants the remaining one.
    @Test(
      "a bug in saving or in choosing a file is found",
      arguments: StorageBug.allCases.filter { $0 != .sealsInheritedCopies })
    func planted(bug: StorageBug) {
      expectCaught("\(bug)", by: [Self.catcher], seeds: 1..<200) { seed in
        let journalBugs: [StorageBug] = [
          .skipsJournalSync, .retriesFailedSync, .syncsOneCopy, .skipsSyncWhileLeaving, .forgetsAbsentMembers,
          .ignoresPredecessor, .waitsForPredecessor,
        ]
        var options: SimulationOptions = journalBugs.contains(bug) ? .powerFailures(seed) : .restarts(seed)
        if bug == .trustsUnsealedJournals {
          (options.hosts, options.hasJournals, options.settings.copies) = (6, true, 1)
        }
        options.node.bug = bug
        return options
      }
    }

    @Test("a cold start that waits for a holder without TCP, although another has its log, is found")
    func plantedWait() {
      expectCaught("waitsForCoveredHolders", by: [Self.catcher], seeds: 1..<200) { seed in
        var options = SimulationOptions.powerFailures(seed)
        options.settings.mutation = .waitsForCoveredHolders
        return options
      }
    }
  #endif
}
