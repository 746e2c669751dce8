import Wire

/// What is known of a snapshot that a client sends back, and what became of it so far.
final class SnapshotRestore {
  /// The snapshot, until all of it was given to the owners of its keys.
  var bytes: [UInt8]
  /// Whether what exists is replaced.
  let replaces: Bool
  /// Which clock the expiries refer to.
  let origin: SnapshotOrigin
  /// Settings of maps that are yet to be set.
  var maps: [(name: [UInt8], settings: MapSettings)] = []
  /// Whether it has messages of logs.
  var hasLogs = false
  /// Records that were written, that were left out because there is something else, and that have expired since.
  private(set) var written = 0
  private(set) var kept = 0
  var expired = 0

  /// Whether it changes what takes an admin: settings of maps, and logs that give way.
  var isForAdmins: Bool { !maps.isEmpty || (replaces && hasLogs) }

  init(_ bytes: UnsafeRawBufferPointer, replaces: Bool) {
    self.bytes = [UInt8](bytes)
    self.replaces = replaces
    origin = (try? SnapshotReader(bytes))?.origin ?? SnapshotOrigin(time: 0)
  }

  /// Notes what became of so many records.
  func note(_ outcome: Outcome, _ count: Int, _ gather: Gather) {
    switch outcome.status {
    case ..<300: written += count
    case 409, 412: kept += count
    default: gather.failure = gather.failure ?? (outcome.status, [UInt8](outcome.sentence), outcome.problem)
    }
  }

  /// What the client is told.
  var text: [UInt8] {
    var json = JSONWriter()
    json.object {
      $0.add("written", written)
      $0.add("kept", kept)
      $0.add("expired", expired)
    }
    return json.finish()
  }
}

extension Topology {
  /// Epochs that the cluster of a snapshot may have used after it.
  private static var epochMargin: UInt32 { 4096 }
  /// Leaves a quarter of the epochs for the life of the cluster.
  static var highestRestoredEpoch: Int64 { 3 << 30 }

  /// The command that makes revisions higher than those of a snapshot; nil if they are.
  ///
  /// A running cluster that has reached the epoch in any partition is taken for the snapshot's own, or a later one.
  func command(toExceed epoch: Epoch) -> TopologyCommand? {
    let isAbove = isRestoring ? partitions.allSatisfy { $0.epoch > epoch } : partitions.contains { $0.epoch >= epoch }
    return isAbove ? nil : .raiseEpochs(Epoch(epoch.rawValue + Topology.epochMargin))
  }
}
