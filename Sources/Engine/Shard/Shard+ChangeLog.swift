import Basics
import Topology
import Wire

// `SAVE` and `DELETE` lines for changes that came from other nodes. Callers check `logsRequests` first, so these cost
// nothing above level debug. `LoggedRequest` logs the changes of this node's own clients.
extension Shard {
  /// Logs the records of a section that this replica has stored.
  @inline(never)
  mutating func logReplicated(_ payload: UnsafeRawBufferPointer, in id: PartitionID, from owner: MemberSlot) {
    var offset = 0
    while offset < payload.count {
      let record = RecordView(payload.baseAddress! + offset)
      logReplicated(record, in: id, from: owner)
      offset += record.room
    }
  }

  /// Logs one record, unless there was no memory for it or it isn't a client's change of a key.
  @inline(never)
  mutating func logReplicated(_ record: RecordView, in id: PartitionID, from owner: MemberSlot) {
    guard record.offset < store.nextOffset(of: id), record.isPut || record.kind == .remove,
      !KeyRef.isInternal(record.map)
    else { return }
    let key = KeyRef(record, hash: 0)
    logChange(of: key, isRemoval: !record.isPut, record.revision(in: id), from: owner, as: "replica")
  }

  /// Logs a change of a key that the member in `slot` sent. The slot of a write that had to wait is unknown.
  @inline(never)
  mutating func logChange(
    of key: KeyRef, isRemoval: Bool, _ revision: Revision, from slot: MemberSlot, as role: String
  ) {
    let sender = Int(slot) < cluster.routes.members.count ? cluster.routes.members[Int(slot)]?.label : nil
    let map = KeyRef.unmarked(UnsafeRawBufferPointer(start: key.map, count: key.mapCount))
    let name = UnsafeRawBufferPointer(start: key.key, count: key.keyCount)
    log(.debug, isRemoval ? "deleted" : "saved", type: isRemoval ? "DELETE" : "SAVE") {
      $0.add("from", sender)
      if !map.isEmpty { $0.add("map", utf8: map.bytes) }
      $0.add("key", utf8: name.bytes)
      $0.add("revision", revision)
      $0.add("role", role)
    }
  }
}
