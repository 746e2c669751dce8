/// The links that do not work, as a graph over the members' slots. A report from either end makes an edge.
///
/// Members that all reach each other are the complement of a vertex cover of this graph.
struct FaultGraph: Sendable {
  /// For each slot, the members to which its link is suspected or has failed, and those to which it has failed.
  private(set) var neighbours: [[Int]]
  private(set) var failed: [[Int]]
  private(set) var isStalled: [Bool]

  /// - Parameters:
  ///   - reports: by slot.
  ///   - includes: by slot, whether the member counts. Others have no edges.
  ///   - toleratesCongestion: whether slow and lossy links count only as suspected.
  init(_ reports: [FaultReport?], includes: [Bool], toleratesCongestion: Bool = false) {
    var neighbours = [Set<Int>](repeating: [], count: includes.count)
    var failed = neighbours
    isStalled = includes.indices.map { includes[$0] && reports[$0]?.hasStalledCore == true }
    let congestion = Congestion(reports, includes: includes)
    for case (let slot, let report?) in reports.enumerated() where includes[slot] {
      let bad = report.failed.map(Int.init) + (toleratesCongestion ? [] : congestion.failedLinks(of: slot))
      for (position, other) in (bad + (report.slow + report.suspected).map(Int.init)).enumerated()
      where other != slot && other < includes.count && includes[other] {
        neighbours[slot].insert(other)
        neighbours[other].insert(slot)
        guard position < bad.count else { continue }
        failed[slot].insert(other)
        failed[other].insert(slot)
      }
    }
    self.neighbours = neighbours.map { $0.sorted() }
    self.failed = failed.map { $0.sorted() }
  }

  /// A small set of members without which no fault remains, the most likely culprit first.
  ///
  /// Members with a stalled core come first. The rest is the greedy heuristic with the pendant rule, which is optimal
  /// for one bad node, for trees of bad links and for a cut between two groups.
  ///
  /// - Parameter blame: decides between members with equally many edges; the highest value is taken.
  func cover(blame: (Int) -> Int) -> [Int] {
    var degrees = neighbours.map(\.count)
    var isTaken = [Bool](repeating: false, count: degrees.count)
    var cover: [Int] = []
    func take(_ slot: Int) {
      cover.append(slot)
      isTaken[slot] = true
      for other in neighbours[slot] { degrees[other] -= 1 }
    }
    for slot in isStalled.indices where isStalled[slot] { take(slot) }
    let blames = degrees.indices.map { degrees[$0] > 0 ? blame($0) : 0 }
    while true {
      let candidates = degrees.indices.filter { !isTaken[$0] && degrees[$0] > 0 }.map { slot in
        let hasPendant = degrees[slot] > 1 && neighbours[slot].contains { !isTaken[$0] && degrees[$0] == 1 }
        return (hasPendant ? 1 : 0, degrees[slot], blames[slot], slot)
      }
      guard let worst = candidates.max(by: <) else { return cover }
      take(worst.3)
    }
  }
}
