/// Compares the checksums that nodes report for the same revision of a partition. Results accumulate over polls.
struct CopyComparison {
  /// By node id: the partitions that were compared with another copy, and those that differed.
  private(set) var compared: [String: Swift.Set<Substring>] = [:]
  private(set) var differing: [String: Swift.Set<Substring>] = [:]

  /// A copy differs if at least as many nodes have another checksum.
  mutating func add(_ reports: some Collection<ClusterReport>) {
    var counts: [String: [String: Int]] = [:]
    for report in reports {
      for (revision, sum) in report.data { counts[revision, default: [:]][sum, default: 0] += 1 }
    }
    for report in reports {
      for (revision, sum) in report.data {
        guard let sums = counts[revision], let own = sums[sum], own > 1 || sums.count > 1 else { continue }
        let partition = revision.prefix { $0 != "-" }
        compared[report.node, default: []].insert(partition)
        if sums.contains(where: { $0.key != sum && $0.value >= own }) {
          differing[report.node, default: []].insert(partition)
        }
      }
    }
  }

  /// The percentage of a node's partitions with data that were compared; nil if none was, or the node doesn't say.
  func coverage(of report: ClusterReport) -> Int? {
    guard let count = compared[report.node]?.count, let total = report.dataPartitions else { return nil }
    return 100 * count / max(count, Int(total))
  }

  /// What replaces the checksum of a node whose data keeps changing; nil if nothing could be compared.
  func verdict(on report: ClusterReport) -> String? {
    guard compared[report.node] != nil else { return nil }
    return differing[report.node] != nil ? "differs" : "match(\(coverage(of: report).map { "\($0)%" } ?? "some"))"
  }
}
