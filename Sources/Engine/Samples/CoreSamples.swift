import Topology

/// The measurements that a core keeps between turns for the status pages.
struct CoreSamples: ~Copyable {
  /// The other cores that have stopped taking turns, as this one sees them.
  var stalledCores: [Int] = []
  var digests = DataDigests()
  var commitCount = CommitCount()
  /// What the control plane sent and received, on the core that runs it.
  var datagrams = DatagramCounts()
}
