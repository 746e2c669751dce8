import Basics
import Engine
import Topology

// What a node tells operators about restores and about its own snapshots.
extension ClusterView {
  var snapshotWarnings: [Warning] {
    var warnings: [Warning] = []
    if let topology, topology.recovery.phase != .unused {
      if let restorer = topology.restorer, !topology.awaitsData {
        let source = topology.isFoundedFromJournals ? "its journal" : "a snapshot"
        let text = "\(restorer.label) is restoring \(source): \(topology.recovery.percent) %. Clients wait or get 503."
        warnings.append(Warning(name: "restore", text: text))
      } else if let awaitedData {
        warnings.append(Warning(name: "restore", text: awaitedData))
      }
    }
    if let failure = saving?.failure {
      warnings.append(Warning(name: "snapshot", text: "\(identity.name) could not save a snapshot: \(failure)"))
    }
    if let journal = saving?.journal, journal.failure != nil || journal.lag > 1000 {
      let reason = journal.failure ?? "the disk is too slow"
      warnings.append(Warning(name: "journal", text: "The journal of \(identity.name) is behind: \(reason)"))
    }
    return warnings
  }

  func appendSnapshotMetrics(to text: inout MetricsText) {
    func gauge(_ name: String, _ help: String, _ value: UInt64) {
      text.describe(name, "gauge", help)
      text.add("\(name) \(value)")
    }
    gauge("kvd_restoring", "1 while the cluster loads saved data.", topology?.isRestoring == true ? 1 : 0)
    gauge(
      "kvd_restored_loss_timestamp_seconds",
      "Time of the restored data if later writes may have been lost, otherwise 0.",
      (topology?.recovery).flatMap { $0.mayHaveLostWrites ? $0.source?.time : nil }.map { $0 / 1000 } ?? 0)
    gauge("kvd_snapshot_failed", "1 if this node's last snapshot failed.", saving?.failure == nil ? 0 : 1)
    let journal = saving?.journal ?? JournalHealth()
    gauge("kvd_journal_bytes", "Size of this node's journal.", UInt64(journal.bytes))
    gauge("kvd_journal_checkpointing", "1 while the journal is being compacted.", journal.isCheckpointing ? 1 : 0)
    gauge("kvd_journal_failed", "1 while the journal cannot be written.", journal.failure == nil ? 0 : 1)
    text.describe("kvd_journal_lag_seconds", "gauge", "How long the oldest unsynced change has waited for the disk.")
    text.add("kvd_journal_lag_seconds \(Double(journal.lag) / 1000)")
    guard let saving else { return }
    gauge("kvd_snapshot_timestamp_seconds", "When this node's backup was last current.", (saving.newest ?? 0) / 1000)
  }
}

extension Recovery {
  /// The member `restored` of `/v1/lost`; nil if the cluster was founded without saved data.
  var json: [UInt8]? {
    guard phase != .unused else { return nil }
    var json = JSONWriter()
    json.object {
      $0.add("time", source?.time ?? 0)
      $0.add("final", source?.isLossless == true)
      $0.add("complete", isComplete)
    }
    return json.bytes
  }
}
