import ServerWire
import Wire

/// How far a cluster that was founded with a snapshot has come. Part of the topology, so that all nodes keep clients
/// out until the data is back, and so that another node can take over.
package struct Restoration: Equatable, Sendable {
  /// The numbers are in the topology's bytes.
  package enum Phase: UInt8, Sendable {
    case restoring = 1
    /// The data is back, and no client has written yet: the cluster can still yield to a living one.
    case restored
    case written
  }

  /// The snapshot that is restored.
  package struct Source: Equatable, Sendable {
    /// Identifies it. The final snapshots of one generation have the same contents.
    package var rank: SnapshotRank
    /// When it began, by the machine's clock, in milliseconds since 1970.
    package var time: UInt64
    /// Whether it has every write of the previous cluster.
    package var isLossless: Bool
    /// See `SnapshotOrigin.logLife`.
    package var logLife: UInt32

    package init(rank: SnapshotRank, time: UInt64, isLossless: Bool, logLife: UInt32 = 0) {
      self.logLife = logLife
      self.rank = rank
      self.time = time
      self.isLossless = isLossless
    }
  }

  /// A change, as an entry of the log. Each may be applied twice.
  package enum Step: Equatable, Sendable {
    /// A node begins to restore, or takes over from one that is gone. The history is that of the snapshot, from
    /// `Feature.dataHistory` on.
    case claim(NodeID, Source, history: DataHistory = DataHistory())
    case progress(NodeID, percent: UInt8)
    case finish(NodeID, isComplete: Bool)
    /// An operator lets the cluster go on with what it has.
    case abandon
    /// The restoring node cannot continue, so another one may take over.
    case release(NodeID)
  }

  /// Only moves forward.
  package var phase = Phase.restoring
  /// Nil until a node has claimed the restore.
  package var source: Source?
  package var restorer = NodeID.none
  package var percent: UInt8 = 0
  /// Whether all of the snapshot was restored.
  package var isComplete = false
}

extension Topology {
  /// Whether clients are kept out, since the data isn't back yet.
  package var isRestoring: Bool { restoration?.phase == .restoring }

  /// Whether clients may write without another entry of the log.
  package var takesWrites: Bool { isWritten && (restoration?.phase ?? .written) == .written }

  /// Whether all of the cluster's data comes from a file, so that nothing is lost if it dissolves.
  package var hasOnlyRestoredData: Bool { restoration.map { $0.phase != .written } ?? false }

  /// The member that restores, unless it has failed or leaves.
  package var restorer: Member? {
    guard isRestoring, let member = restoration.flatMap({ member($0.restorer) }) else { return nil }
    return member.state == .active ? member : nil
  }

  /// Whether the cluster is waiting for a node to start or resume the restore.
  package var awaitsRestorer: Bool { isRestoring && restorer == nil }

  /// Whether the cluster waits for data that an operator may give up.
  package var awaitsData: Bool { awaitsRestorer || !recovery.obstacle.isEmpty && !recovery.isForced }

  /// The life of logs whose partitions had no losses. It outlasts an orderly restart, since their positions do.
  package var logLife: UInt32 {
    guard let restoration, !restoration.mayHaveLostWrites, let life = restoration.source?.logLife, life != 0 else {
      return UInt32(truncatingIfNeeded: cluster.low)
    }
    return life
  }

  /// Whether a node that has this snapshot may begin to restore it. Two files are never merged.
  package func mayRestore(_ rank: SnapshotRank) -> Bool {
    guard permits(.restarts), !isFoundedFromJournals else { return false }
    guard let restoration else { return !isWritten }
    return awaitsRestorer && (restoration.source?.rank ?? rank) == rank
  }

  /// Returns whether the step changed anything.
  mutating func take(_ step: Restoration.Step) -> Bool {
    let before = restoration
    switch step {
    case .claim(let node, let source, let history):
      guard mayRestore(source.rank), member(node)?.state == .active else { return false }
      restoration = Restoration(source: restoration?.source ?? source, restorer: node)
      if before?.source == nil, permits(.dataHistory) { recordedHistory = foundingHistory(history) }
      if !isWritten { writtenAt = index }
    case .progress(let node, let percent):
      if restorer?.id == node { restoration?.percent = min(percent, 100) }
    case .finish(let node, let isComplete):
      guard restorer?.id == node else { return false }
      restoration?.phase = .restored
      restoration?.isComplete = isComplete
    case .release(let node):
      if restorer?.id == node { restoration?.restorer = .none }
    case .abandon where !awaitsRestorer:
      return recovery.isColdStart && !exchange(&recovery.isForced, with: true)
    case .abandon:
      (recovery.isColdStart, recovery.obstacle) = (false, "")
      disks.roster = Roster()
      restoration?.phase = .written
    }
    return restoration != before
  }

  /// The cluster is about to take a client's first write. Returns whether that is news.
  mutating func markWritten() -> Bool {
    guard !takesWrites, !isRestoring else { return false }
    if !isWritten { writtenAt = index }
    restoration?.phase = .written
    requireDurableSettings()
    return true
  }
}

extension BeaconWriter {
  mutating func restoration(_ restoration: Restoration?) {
    u8(restoration?.phase.rawValue ?? 0)
    guard let restoration else { return }
    id(restoration.restorer)
    u8(restoration.percent)
    u8(restoration.isComplete ? 1 : 0)
    u8(restoration.source == nil ? 0 : 1)
    if let some = restoration.source { source(some) }
  }

  mutating func restoreStep(_ step: Restoration.Step) {
    switch step {
    case .claim(let node, let claimed, let inherited):
      u8(inherited.runs.isEmpty ? 1 : 6)
      id(node)
      source(claimed)
      if !inherited.runs.isEmpty { history(inherited) }
    case .progress(let node, let percent):
      u8(2)
      id(node)
      u8(percent)
    case .finish(let node, let isComplete):
      u8(3)
      id(node)
      u8(isComplete ? 1 : 0)
    case .abandon: u8(4)
    case .release(let node):
      u8(5)
      id(node)
    }
  }

  mutating func source(_ source: Restoration.Source) {
    u32(source.rank.generation)
    u64(source.rank.time)
    u64(source.time)
    u8(source.isLossless ? 1 : 0)
    u32(source.logLife)
  }
}

extension BeaconReader {
  mutating func restoration() throws(BeaconError) -> Restoration? {
    let number = try u8()
    guard number > 0 else { return nil }
    guard let phase = Restoration.Phase(rawValue: number) else { throw .malformed }
    let (restorer, percent, isComplete) = (try id(), try u8(), try flag())
    return Restoration(
      phase: phase, source: try flag() ? try source() : nil, restorer: restorer, percent: percent,
      isComplete: isComplete)
  }

  mutating func restoreStep() throws(BeaconError) -> Restoration.Step {
    switch try u8() {
    case 1: return .claim(try id(), try source())
    case 2: return .progress(try id(), percent: try u8())
    case 3: return .finish(try id(), isComplete: try flag())
    case 4: return .abandon
    case 5: return .release(try id())
    case 6:
      let (node, claimed, inherited) = (try id(), try source(), try history())
      guard !inherited.runs.isEmpty else { throw .malformed }
      return .claim(node, claimed, history: inherited)
    default: throw .malformed
    }
  }

  mutating func source() throws(BeaconError) -> Restoration.Source {
    let rank = SnapshotRank(generation: try u32(), time: try u64())
    return Restoration.Source(rank: rank, time: try u64(), isLossless: try flag(), logLife: try u32())
  }
}

extension Restoration {
  /// Whether the restore is over, and the cluster may lack writes of its predecessor.
  package var mayHaveLostWrites: Bool { phase != .restoring && !(isComplete && source?.isLossless == true) }
}
