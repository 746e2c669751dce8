import Basics
import Topology
import Wire

extension MapTable {
  /// Whether an operation is a write that must be on disk before it is confirmed, because it asks for that or its map
  /// has the setting `sync`.
  @inline(__always)
  package func requiresSync(_ operation: UnsafePointer<Operation>) -> Bool {
    if operation.pointee.hasOptions, operation.pointee.options.sync != .inherited {
      return operation.pointee.options.sync == .required && operation.pointee.kind.isWrite
    }
    return hasSyncedMaps && writesSyncedMap(operation)
  }

  /// Whether a write that `requiresSync` would do so even if its node were not stopping.
  func clientRequiresSync(_ operation: UnsafePointer<Operation>) -> Bool {
    let key: KeyRef = operation.pointee.key
    return !syncsAllMaps || operation.pointee.hasOptions && operation.pointee.options.sync == .required
      || settings(of: UnsafeRawBufferPointer(start: key.map, count: key.mapCount)).syncs
  }

  @inline(never)
  private func writesSyncedMap(_ operation: UnsafePointer<Operation>) -> Bool {
    let (kind, key) = (operation.pointee.kind, operation.pointee.key)
    if syncsAllMaps, kind == .appendMessage || kind == .setLog || kind.concernsGroup && kind.isWrite { return true }
    // A key may still be marked as cached if its map has just changed its mode.
    guard kind.isWrite, kind.isOrdered || kind == .finishJob, !key.isCached else { return false }
    return syncsAllMaps || settings(of: UnsafeRawBufferPointer(start: key.map, count: key.mapCount)).syncs
  }
}

extension ClusterView {
  /// Whether this node must sync every write: it was told to stop, so SIGKILL may follow, and it has the only copies.
  var mustSyncAllWrites: Bool {
    guard isLeaving, let topology, topology.copies == 1 || topology.memberCount == 1, let journal = saving?.journal
    else { return false }
    return journal.failure == nil && topology.isJournaled && !topology.hasVolatileMembers
  }
}

extension Operation {
  /// The part of `validate` for an operation whose sync mode is not `inherited`.
  func validateSync() throws(Problem) {
    guard options.sync == .required else { throw Problem(.invalid, "Only nodes may waive a map's sync setting.") }
    if kind == .finishJob {
      throw Problem(.invalid, "sync applies only to writes of keys, logs and settings.")
    }
    if kind.isWrite, key.isCached { throw .cacheSync }
  }
}

extension ClusterState {
  /// Refuses a sync mode while older nodes are members.
  package func checkLevel(of sync: SyncMode) throws(Problem) {
    guard sync == .inherited || permits(.syncedWrites) else { throw .needs(.syncedWrites) }
  }
}

extension Problem {
  package static var badSync: Problem { Problem(.invalid, "sync must be true or false.") }
  package static var cacheSync: Problem { Problem(.invalid, "A map in mode cache does not support sync.") }
}
