import Topology

/// Decides which congested links have failed. Overload congests links too, and makes them lose packets, so the leader
/// compares the members instead of trusting one link's figures.
struct Congestion {
  private let reports: [FaultReport?]
  /// For each slot, the members to which its link is seconds behind or too slow, according to either end.
  private var lagging: [Set<Int>]

  /// - Parameter reports: by slot; nil for members that do not count.
  init(_ reports: [FaultReport?], includes: [Bool]) {
    self.reports = reports
    lagging = Array(repeating: [], count: includes.count)
    for case (let slot, let report?) in reports.enumerated() where includes[slot] {
      for other in (report.slow + report.behind).map(Int.init)
      where other != slot && other < includes.count && includes[other] {
        lagging[slot].insert(other)
        lagging[other].insert(slot)
      }
    }
  }

  /// The members to which a member's congested links have failed.
  func failedLinks(of slot: Int) -> [Int] {
    if isBottleneck(slot) { return lagging[slot].sorted() }
    // A saturated network interface starves some of its connections.
    guard let report = reports[slot], !report.isSaturated else { return [] }
    return report.slow.map(Int.init).filter { lagging[slot].contains($0) && reports[$0]?.isSaturated != true }
  }

  /// Whether a member holds up several others, one of which receives twice as much without delay as it moves in total.
  private func isBottleneck(_ slot: Int) -> Bool {
    guard lagging[slot].count > 1, let own = reports[slot]?.totalRate, own > 0 else { return false }
    let others = lagging[slot].compactMap { reports[$0] }
    // Its receivers know better what it sends.
    let total = max(Int(own), others.reduce(0) { $0 + Int($1.delayedRate) })
    return others.contains { Int($0.timelyRate) > 2 * total }
  }
}
