/// What a core keeps between turns for the status pages.
struct ReportState: ~Copyable {
  /// Copies on any core of this node that make no progress.
  var stalledCopies = StalledCopies()
  /// The other cores that have stopped taking turns, as this one sees them.
  var stalledCores: [Int] = []
  /// Used on core 0 only.
  var warningLog = NodeWarningLog()
  var removedMembers = RemovedMembers()
  var digests = DataDigests()
  var commitCount = CommitCount()
  /// What the control plane sent and received, on the core that runs it.
  var datagrams = DatagramCounts()
}
