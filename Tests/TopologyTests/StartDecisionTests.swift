import Foundation
import Testing

@testable import Topology

/// Checks the start-up decision for every combination of facts.
@Suite struct StartDecisionTests {
  private var all: [StartFacts] { Self.all }

  private static let all: [StartFacts] = {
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
    vary(\.shortfall, StartFacts.Shortfall.allCases)
    vary(\.awaitsAddresses, [false, true])
    for flag in [\StartFacts.hasDiverged, \.isSingleCrash, \.mayBranch, \.isGraceOver, \.isPeerWaiting, \.isForced] {
      vary(flag, [false, true])
    }
    return all
  }()

  private func starts(_ facts: StartFacts) -> Bool {
    [.join, .resume, .importSnapshot, .found].contains(StartDecision(facts))
  }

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
    for facts in all where !starts(facts) && !facts.awaitsAddresses && (facts.shortfall == .none || facts.isGraceOver) {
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
    for facts in all where starts(facts) { #expect((StartDecision(facts) == .join) == (facts.cluster != .none)) }
  }

  @Test("late nodes never make a snapshot replace usable journals without the operator's consent")
  func revisions() {
    for facts in all where facts.source == .journal && StartDecision(facts) == .importSnapshot {
      #expect(facts.shortfall != .none && facts.isGraceOver)
      #expect(facts.shortfall == .unusableJournal || facts.attendance == .all || facts.mayBranch || facts.isForced)
    }
  }

  @Test("every rule decides some case")
  func reachable() {
    #expect(Set(all.map { facts in StartRule.allCases.first { $0.matches(facts) } }) == Set(StartRule.allCases))
  }

  @Test("the manual's table has the same rules, order and actions")
  func manual() throws {
    let path = URL(filePath: #filePath).appending(path: "../../../docs/backups.md").standardized
    let lines = try String(contentsOf: path, encoding: .utf8).components(separatedBy: "\n")
    let rows = lines.drop { !$0.hasPrefix("| rule | situation") }.dropFirst(2).prefix { $0.hasPrefix("|") }
    let documented = rows.map { $0.split(separator: "|").map { $0.split(separator: " ") } }
      .map { "\($0[0].joined()) \($0[2][0].filter(\.isLetter).dropLast())" }
    #expect(
      documented == StartRule.allCases.map { "\($0) ".lowercased() + "\($0.decision)".prefix(while: \.isLowercase) })
  }
}
