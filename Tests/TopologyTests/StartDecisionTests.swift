import Testing

@testable import Topology

/// Checks the start-up decision for every combination of facts.
@Suite struct StartDecisionTests {
  private let all: [StartFacts] = {
    var all = [StartFacts()]
    func vary<Value>(_ path: WritableKeyPath<StartFacts, Value>, _ values: [Value]) {
      all = all.flatMap { facts in
        values.map { value in
          var changed = facts
          changed[keyPath: path] = value
          return changed
        }
      }
    }
    vary(\.directory, StartFacts.Directory.allCases)
    vary(\.cluster, StartFacts.Cluster.allCases)
    vary(\.source, StartFacts.Source.allCases)
    vary(\.attendance, StartFacts.Attendance.allCases)
    for flag in [\StartFacts.hasDiverged, \.isSingleCrash, \.mayBranch, \.isGraceOver, \.isPeerWaiting, \.isForced] {
      vary(flag, [false, true])
    }
    return all
  }()

  private func starts(_ facts: StartFacts) -> Bool { [.join, .found].contains(StartDecision(facts)) }

  @Test("without the operator, no node starts while other data may be newer")
  func safety() {
    for facts in all where starts(facts) && !facts.isForced {
      #expect(!facts.hasDiverged && facts.directory != .reading)
      guard facts.cluster != .written else { continue }
      #expect(facts.directory == .usable && !facts.isPeerWaiting)
      guard facts.source != .none, facts.attendance != .all else { continue }
      #expect(facts.isGraceOver)
      #expect(facts.mayBranch || facts.source == .journal && facts.attendance == .quorum && !facts.isSingleCrash)
    }
  }

  @Test("a node starts if it has a cluster or enough directories, or at the operator's request")
  func liveness() {
    for facts in all where !starts(facts) {
      #expect(!facts.isForced)
      guard !facts.hasDiverged, facts.directory != .reading else { continue }
      #expect(facts.cluster != .written)
      guard facts.directory == .usable, !facts.isPeerWaiting else { continue }
      #expect(facts.source != .none && facts.attendance != .all)
      guard facts.isGraceOver else { continue }
      #expect(!facts.mayBranch && (facts.source == .snapshot || facts.attendance == .minority || facts.isSingleCrash))
    }
  }

  @Test("no cluster is founded beside another one")
  func oneCluster() {
    for facts in all where starts(facts) { #expect((StartDecision(facts) == .found) == (facts.cluster == .none)) }
  }
}
