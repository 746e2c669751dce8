import Wire

extension Store {
  /// Slots that one call of `forgetCached` reads: under a millisecond where each is a cache miss.
  private static var cacheSlice: Int { 16_384 }

  /// Forgets cached values of the partition that were written before an epoch, without removals in the log: nobody else
  /// has them, and nobody may see them any more. Returns false if it must be called again, because the table is large
  /// or some may still be taken back.
  package mutating func forgetCached(_ id: PartitionID, before epoch: Epoch) -> Bool {
    let p = partition(id)
    let cursor = cacheCursors.removeValue(forKey: id)
    var slots = p.pointee.table.slots(from: cursor?.epoch == epoch ? cursor!.tag : 0)
    var stale: [RecordView] = []
    var (visited, next) = (0, UInt64?.none)
    while visited < Store.cacheSlice, let word = slots.next() {
      visited += 1
      prefetchRecord(of: slots.lookahead)
      let record = self.record(of: word)
      if record.mapCount > 0, KeyRef.isCache(record.map), record.epoch < epoch {
        let isCommitted = record.offset.rawValue <= p.pointee.committed
        if isCommitted { stale.append(record) } else { next = next ?? TableLayout.tag(of: word) }
      }
      if visited == Store.cacheSlice { next = next ?? TableLayout.tag(of: word) }
    }
    // These are alive, so the death of one frees no segment that has another.
    for record in stale {
      deleteSlot(p, slot(p, record.hash, position(record))!)
      kill(p, record)
    }
    if let next { cacheCursors[id] = (epoch, next) }
    return next == nil
  }
}
