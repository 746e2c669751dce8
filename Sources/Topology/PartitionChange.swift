/// What an owner or a member of a fenced partition's synced set wants of the control plane, again and again until the
/// partition's entry changes.
package enum PartitionChange: Equatable, Sendable {
  /// The fence was applied: nothing of an older epoch is taken, and this is where the log ends.
  case promise(LogEnd)
  /// Another synced set and factor, for this version of the entry.
  case resize(version: UInt32, replicationFactor: UInt8, synced: SlotList)
  /// The fence is over: these have the candidate's whole log.
  case activate(replicationFactor: UInt8, synced: SlotList)
  /// Another owner, which has the whole log; nothing is written meanwhile.
  case handOver(version: UInt32, to: MemberSlot)
}
