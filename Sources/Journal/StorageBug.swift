/// Bugs that the simulator must find. They have no effect in a release build.
package enum StorageBug: CaseIterable, Sendable {
  /// A snapshot gets its name before it is synced.
  case skipsSync
  /// Rotation deletes snapshots from before a loss of partitions.
  case rotatesAfterLoss
  /// The highest rank wins, whatever data it descends from.
  case ignoresLineage
  /// A snapshot counts as a descendant of all snapshots of the runs that it comes from.
  case ignoresForks
  /// Other nodes do not wait while a snapshot is verified.
  case hidesUnverifiedSnapshot
  /// A restore does not finish until the restoring node's disk is writable.
  case waitsForFullDisk
  /// A disk that does not respond is waited for.
  case waitsForHungDisk
  /// The journal is written, but not synced.
  case skipsJournalSync
  /// After a failed sync, the journal syncs the same file again.
  case retriesFailedSync
  /// A synced write is confirmed once a single disk has it.
  case syncsOneCopy
  /// A node that was told to stop confirms writes that only its memory has.
  case skipsSyncWhileLeaving
  /// A cluster of three that restarts without one node becomes a cluster of two, whose leader needs nobody.
  case forgetsAbsentMembers
  /// A node that outlives its cluster is not told to join the restarted one.
  case ignoresPredecessor
  /// A majority of the journals waits for a survivor that cannot hear it.
  case waitsForPredecessor
  /// Rotation deletes snapshots that are ahead of the journals from which the cluster has recovered.
  case ignoresRollback
  /// A journal does not record how far it reaches, so a harmless crash sets snapshots aside.
  case skipsStamps
  /// A start uses journals that were not sealed, although there is a final snapshot.
  case trustsUnsealedJournals
  /// An orderly stop seals a journal that still has the copies of a crashed predecessor.
  case sealsInheritedCopies
}

extension StorageBug? {
  /// Whether this bug is planted.
  package func `is`(_ bug: StorageBug) -> Bool {
    #if DEBUG
      self == bug
    #else
      false
    #endif
  }
}
