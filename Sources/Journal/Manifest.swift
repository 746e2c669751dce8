import ServerWire
import Topology
import Wire

/// What a journal records about the cluster that wrote it.
package struct Manifest: Sendable {
  /// It has the map settings, the lineage, the epochs, and who held each partition.
  package var topology: Topology
  package var clusterName: String
  /// Milliseconds by which the machine's clock was ahead of the cluster's time.
  package var clockError: Int64
  /// The timeline of that time; see `ClusterClock`.
  package var timeline: UInt32

  /// Precedes a timeline. No topology begins with this byte.
  private static let timelineMark: UInt8 = 0

  package init(_ topology: Topology, clusterName: String, clockError: Int64, timeline: UInt32 = 0) {
    (self.topology, self.clusterName, self.clockError, self.timeline) = (topology, clusterName, clockError, timeline)
  }

  init(decoding bytes: [UInt8]) throws(BeaconError) {
    self = try decode(bytes) { (reader) throws(BeaconError) in
      let (name, error) = (String(decoding: try reader.block(), as: UTF8.self), Int64(bitPattern: try reader.u64()))
      var (next, timeline): (BeaconReader, UInt32) = (reader, 0)
      if try next.u8() == Self.timelineMark {
        timeline = try next.u32()
        reader = next
      }
      return Manifest(try Topology(decoding: reader.rest()), clusterName: name, clockError: error, timeline: timeline)
    }
  }

  /// What it says about the cluster time.
  package var time: JournalTime { JournalTime(topology, timeline: timeline, clockError: clockError) }

  /// Orders manifests by generation and index; nil without a roster.
  package var rank: SnapshotRank? { topology.manifestRank }

  /// The rank of the newest manifest that was durable when this one was written.
  package var durableRank: SnapshotRank {
    SnapshotRank(generation: topology.generation, manifest: topology.disks.durableIndex)
  }

  var bytes: [UInt8] {
    var writer = BeaconWriter()
    writer.block(clusterName.utf8)
    writer.u64(UInt64(bitPattern: clockError))
    if timeline > 0 {
      writer.u8(Self.timelineMark)
      writer.u32(timeline)
    }
    return writer.bytes + topology.encoded()
  }
}

/// What a journal contained when its node started.
package struct JournalContents: Sendable {
  /// Nil if the journal is new, or if no manifest is intact.
  package var manifest: Manifest?
  /// The generation of its cluster, and the time of its newest change.
  package var rank = SnapshotRank.none
  /// The time up to which it has all changes.
  package var savedUntil: UInt64 = 0
  /// Whether its node stopped in an orderly way, after it had saved everything.
  package var isSealed = false
  /// The first file that is damaged or missing.
  package var damagedFile: String?
  /// Whether the file with the journal's id is among those.
  package var hasLostID = false
  /// Nil if the journal has only served clusters below `Feature.diskSets`.
  package var promise: RunPromise?
  /// Why the damaged file could not be read; nil if only its contents are wrong.
  package var readError: String?
  /// About how many keys it has; nil for a journal of 0.4.0.
  package var keys: UInt64?
  /// By partition, the time up to which its copy is known to have all changes.
  package var copyTimes: [UInt64] = []
}
