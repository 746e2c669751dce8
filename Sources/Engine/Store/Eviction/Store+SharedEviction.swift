import Wire

/// What a replicated store needs to evict together with other nodes.
struct EvictionBalance {
  /// Bytes that this store must evict to keep pace with the other owners. Without it, the node that reaches its limit
  /// first would make room for all, until its own partitions were empty.
  var debt = 0
  /// Whether a member is older than 0.4.0. It starts to evict sooner, so debts must be paid sooner too.
  var hasOlderMembers = false
  /// Live bytes of the partitions that this node owns, divided by those of the others.
  var ownedRatio = 0.0
  /// Bytes that were written since reads were last reported.
  var writtenBytes = 0
  /// Slots that are due to be searched for reads, and where that continues.
  var dueSlots = 0
  var partition = 0
  var tag: UInt64 = 0
}

// Only a partition's owner evicts, but any replica serves reads. So replicas collect their reference bits and send them
// to the owner. Writes set the pace, as they do for the hand: about four rounds per lap.
extension Store {
  /// Slots that one report covers at most.
  private static var reportSlots: Int { 2048 }

  /// Notes that another owner has evicted a record.
  mutating func noteRemoteEviction(bytes: Int) {
    let bound = liveBytes / 32
    balance.debt = min(bound, max(-bound, balance.debt) + Int(Double(bytes) * balance.ownedRatio))
  }

  /// Collects and clears the reference bits of the next slots that are due. Returns their partition; nil if none are.
  mutating func takeReads(into tags: inout [UInt32]) -> PartitionID? {
    let quota = policies.smallestQuota / partitionCount * partitionTotal
    let roundBytes = max(32 << 10, count / 2, min(liveBytes, quota) / 32)
    if balance.writtenBytes * 16 >= roundBytes {
      let round = count + partitionTotal
      balance.dueSlots = min(round, balance.dueSlots + round * min(roundBytes, balance.writtenBytes) / roundBytes)
      balance.writtenBytes = 0
    }
    guard balance.dueSlots > 0 else { return nil }
    let p = partitions + balance.partition
    tags.removeAll(keepingCapacity: true)
    balance.dueSlots -= p.pointee.isPassive ? 1 : 1 + p.pointee.count
    if p.pointee.isPassive, let next = collectReads(p, into: &tags) {
      balance.tag = next
    } else {
      (balance.partition, balance.tag) = ((balance.partition + 1) % partitionTotal, 0)
      if balance.partition == 0 { updateOwnedRatio() }
    }
    return id(p)
  }

  /// Returns the tag at which to continue; nil at the end of the table.
  private mutating func collectReads(_ p: UnsafeMutablePointer<Partition>, into tags: inout [UInt32]) -> UInt64? {
    var slots = p.pointee.table.slots(from: balance.tag)
    for _ in 0..<Store.reportSlots {
      guard let word = slots.next() else { return nil }
      balance.dueSlots -= 1
      guard word & TableLayout.referenced != 0 else { continue }
      tags.append(UInt32(TableLayout.tag(of: word)))
      slots.current.pointee = word & ~TableLayout.referenced
    }
    return slots.next().map { TableLayout.tag(of: $0) }
  }

  private mutating func updateOwnedRatio() {
    var owned = 0
    for index in 0..<partitionTotal where !partitions[index].isPassive {
      owned += partitions[index].used - partitions[index].dead
    }
    balance.ownedRatio = Double(owned) / Double(max(1, liveBytes - owned, owned / 64))
  }

  /// Sets the reference bit of the keys with this tag, which a replica has read.
  func markRead(tag: UInt32, in id: PartitionID) {
    let tag = TableLayout.tag(UInt64(tag))
    var slot = partition(id).pointee.table.firstSlot(tag: tag)
    while slot.pointee != 0 && TableLayout.tag(of: slot.pointee) == tag {
      slot.pointee |= TableLayout.referenced
      slot += 1
    }
  }
}
