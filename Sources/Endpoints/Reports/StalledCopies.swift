import Engine
import Topology

/// The stalled copies of the whole node, as its cores last reported them.
struct StalledCopies {
  /// By core.
  private var reports: [UInt16: StallCounts] = [:]

  /// Takes a core's report. Returns whether it differs from the previous one.
  @discardableResult
  mutating func note(_ counts: StallCounts) -> Bool {
    (reports.updateValue(counts, forKey: counts.core) ?? StallCounts(core: Int(counts.core))) != counts
  }

  private var sum: StallCounts {
    var sum = StallCounts()
    for (_, counts) in reports.sorted(by: { $0.key < $1.key }) {
      for reason in StallReason.allCases { sum.add(counts[reason], reason, owner: counts.owner(reason)) }
    }
    return sum
  }

  /// The number of stalled copies.
  var count: Int {
    let sum = sum
    return StallReason.allCases.reduce(0) { $0 + sum[$1] }
  }

  /// One warning for each reason.
  func warnings(node: String, members: [Member?]) -> [NodeWarning] {
    let sum = sum
    return StallReason.allCases.filter { sum[$0] > 0 }.map { reason in
      let slot = Int(sum.owner(reason))
      let owner = (slot < members.count ? members[slot]?.label : nil) ?? "?"
      let subject = sum[reason] == 1 ? "1 copy on \(node) has" : "\(sum[reason]) copies on \(node) have"
      return NodeWarning(
        kind: .stalledCopies, reason: "\(reason)",
        text: "\(subject) made no progress for \(CopyProgress.timeout / 1_000_000_000) s or more: "
          + StalledCopies.explanation(reason, owner: owner))
    }
  }

  private static func explanation(_ reason: StallReason, owner: String) -> String {
    switch reason {
    case .memory: "the node is out of memory. Raise its --memory, add nodes, or delete keys."
    case .refused: "the node refused a record that the owner \(owner) accepted. Do not stop other nodes."
    case .link: "there is no link to the owner \(owner). Check TCP connections to its peer port."
    case .ownerless: "the partitions have no owner. Check which nodes are down."
    case .silent: "the owner \(owner) is connected but silent. Check its load and its log."
    }
  }

  /// Appends the metric.
  func appendMetrics(to text: inout MetricsText) {
    let sum = sum
    text.describe("kvd_stalled_copies", "gauge", "Copies on this node that have made no progress for 10 s, by reason.")
    for reason in StallReason.allCases { text.add("kvd_stalled_copies{reason=\"\(reason)\"} \(sum[reason])") }
  }
}
