import ServerWire
import Wire

/// What a member says of its data directory.
package struct MemberStorage: Equatable, Sendable {
  /// The numbers are in the topology's bytes.
  package enum FinalSnapshot: UInt8, Sendable { case none, saved, failed }

  /// Identifies the directory across restarts of its node; 0 if the member has none.
  package var directory: UInt64
  package var finalSnapshot: FinalSnapshot
  /// Whether its journal has caught up with its data once, and no longer has the seal of an earlier process. Only from
  /// `Feature.journals` on.
  package var isJournaled: Bool
  /// Whether its journal was sealed when the process started. Only from `Feature.journals` on.
  package var wasSealed: Bool

  package init(
    directory: UInt64 = 0, finalSnapshot: FinalSnapshot = .none, isJournaled: Bool = false, wasSealed: Bool = false
  ) {
    (self.isJournaled, self.wasSealed) = (isJournaled, wasSealed)
    self.directory = directory
    self.finalSnapshot = finalSnapshot
  }
}

// Keepers are the members that save snapshots. Who they are follows from the topology, so all nodes agree.
extension Topology {
  /// Keepers at most: each needs disk space for the whole cluster.
  package static let maximumKeepers = 3

  private var membersWithStorage: [Member] { members.compactMap { $0 }.filter { $0.storage.directory != 0 } }

  /// The members that take turns to save the cluster.
  package var keepers: [Member] {
    Array(membersWithStorage.filter { $0.state != .down }.prefix(Topology.maximumKeepers))
  }

  /// The members that may have the newest snapshot: the keepers, and those that were until they failed.
  package var recentKeepers: [Member] {
    keepers + membersWithStorage.prefix(Topology.maximumKeepers).filter { $0.state == .down }
  }

  /// Whether all members stop, and refuse writes so that the keepers can save everything.
  package var isClosing: Bool {
    members.allSatisfy { $0?.state != .active && $0?.state != .joining } && isWritten && !isRestoring
      && !keepers.isEmpty
  }

  /// Whether every keeper has tried to save the final snapshot, and at least one has succeeded.
  package var hasFinalSnapshot: Bool {
    let results = keepers.map(\.storage.finalSnapshot)
    return results.contains(.saved) && !results.contains(.none)
  }

  mutating func setStorage(_ id: NodeID, _ storage: MemberStorage) -> Bool {
    guard permits(.restarts), let slot = slot(of: id), members[Int(slot)]!.storage != storage else { return false }
    members[Int(slot)]!.storage = storage
    return true
  }
}

extension BeaconWriter {
  mutating func storage(_ storage: MemberStorage) {
    u64(storage.directory)
    u8(storage.finalSnapshot.rawValue | (storage.isJournaled ? 0x80 : 0) | (storage.wasSealed ? 0x40 : 0))
  }
}

extension BeaconReader {
  mutating func storage() throws(BeaconError) -> MemberStorage {
    let (directory, state) = (try u64(), try u8())
    guard let finalSnapshot = MemberStorage.FinalSnapshot(rawValue: state & 0x3F) else { throw .malformed }
    return MemberStorage(
      directory: directory, finalSnapshot: finalSnapshot, isJournaled: state >= 0x80, wasSealed: state & 0x40 != 0)
  }
}
