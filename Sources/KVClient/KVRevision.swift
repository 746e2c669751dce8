import Wire

/// The revision of a value: each write gives its key a new one. The same as the ETag in HTTP.
public struct KVRevision: Hashable, Sendable {
  let revision: Revision

  init(_ revision: Revision) { self.revision = revision }

  /// Reads `17-1-42`, as `description` prints it; nil for anything else.
  public init?(_ text: String) {
    let parts = text.split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count == 3, let partition = UInt16(parts[0]), partition < partitionCount, let epoch = UInt32(parts[1]),
      let offset = UInt64(parts[2]), offset > 0, offset < 1 << 48
    else { return nil }
    revision = Revision(partition: PartitionID(partition), epoch: Epoch(epoch), offset: Offset(offset))
  }
}

extension KVRevision: Comparable {
  /// Of two revisions of one key, the earlier one is lower. The order says nothing about different keys.
  public static func < (a: KVRevision, b: KVRevision) -> Bool {
    if a.revision.epoch != b.revision.epoch { return a.revision.epoch < b.revision.epoch }
    if a.revision.offset != b.revision.offset { return a.revision.offset < b.revision.offset }
    return a.revision.partition < b.revision.partition
  }
}

extension KVRevision: CustomStringConvertible {
  /// Partition, epoch and offset in decimal, as in `17-1-42`.
  public var description: String {
    "\(revision.partition.rawValue)-\(revision.epoch.rawValue)-\(revision.offset.rawValue)"
  }
}

/// What must be true of a key for a write to happen.
public enum KVCondition: Hashable, Sendable {
  /// The key has this revision: nobody has changed it since.
  case revision(KVRevision)
  /// The key has no value: create it.
  case absent
  /// The key has a value: replace it.
  case present

  /// Whether a key with this revision, or without a value, meets the condition.
  func isMet(by current: KVRevision?) -> Bool {
    switch self {
    case .revision(let known): current == known
    case .absent: current == nil
    case .present: current != nil
    }
  }

  var revision: Revision {
    switch self {
    case .revision(let known): known.revision
    case .absent: FrameRevision.absent
    case .present: FrameRevision.present
    }
  }
}

/// How many nodes must hold a write before it counts as done.
public struct KVConcern: Hashable, Sendable {
  let code: UInt16
  var sync = SyncMode.inherited

  /// More than half of the copies: no failover loses the write.
  public static let majority = KVConcern(code: WriteConcern.majority.rawValue)
  /// All copies.
  public static let all = KVConcern(code: WriteConcern.all.rawValue)
  /// The key's owner alone: faster, and lost if that node fails at once.
  public static let owner = KVConcern(code: WriteConcern.one.rawValue)
  /// This many nodes, from 1 to 1024.
  public static func nodes(_ count: Int) -> KVConcern { KVConcern(code: UInt16(min(max(count, 1), 1024))) }
  /// More than half of the copies, on disk: the write survives a power failure of all nodes.
  ///
  /// Requires version 0.4.0. A cluster without data directories refuses the write with status 409.
  public static let synced = majority.withSync()

  /// This concern, and also that of ``synced``.
  public func withSync() -> KVConcern { KVConcern(code: code, sync: .required) }

  var frameConcern: FrameConcern { FrameConcern(write: WriteConcern(rawValue: code), sync: sync) }
}

/// How new a value must be.
public enum KVReadLevel: Hashable, Sendable {
  /// What the node has that the client is connected to: the fastest. It has all that this client has written there.
  case local
  /// Only what no failover can take back.
  case committed
  /// The newest value.
  case linearizable

  var level: ReadLevel {
    switch self {
    case .local: .local
    case .committed: .committed
    case .linearizable: .linearizable
    }
  }
}
