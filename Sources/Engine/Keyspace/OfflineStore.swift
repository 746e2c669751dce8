import ServerWire
import Topology
import Wire

/// A store without a node: it replays journal entries, and lists the result in the form that snapshots have.
package final class OfflineStore {
  private var store: Store

  /// The address space that suffices for journal entries of this size. Little more than that size is ever touched.
  package static func reservation(forEntries bytes: Int) -> Int { (bytes >> 20 + 64) * (8 << 20) }

  /// - Parameter memory: of the size that `reservation` returns. It must outlive the store.
  package init(memory: UnsafeMutableRawBufferPointer) {
    store = Store(
      processBase: memory.baseAddress!, processBytes: memory.count, range: 0..<memory.count,
      partitions: 0..<partitionCount, settings: StoreSettings(memory: memory.count / 2))
    store.isPassive = true
  }

  /// Applies the payload of an entry of records.
  package func load(_ records: UnsafeRawBufferPointer, upTo end: Offset, into id: PartitionID) throws(StoreError) {
    try store.load(records, upTo: end, into: id, time: 0)
  }

  /// Visits the values that have not expired by `now`. Those of caches are skipped, since journals lack their changes.
  package func visitValues(of id: PartitionID, now: UInt64, _ visit: (RecordView) throws -> Void) rethrows {
    var records = RecordList()
    _ = store.listAll(id, from: 0, maximumSlots: .max, maximumBytes: .max, now: now, into: &records)
    for index in 0..<records.count where !KeyRef.isInternal(records[index].map) && !KeyRef.isCache(records[index].map) {
      try visit(records[index])
    }
  }

  /// Visits at least one chunk of each log, with the messages that it retains at `now`.
  package func visitLogs(of id: PartitionID, now: UInt64, _ visit: (LogPiece) throws -> Void) rethrows {
    var last: [UInt8] = []
    while let name = last.withUnsafeBytes({ store.nextLog(in: id, behind: $0, now: now) }) {
      try name.withUnsafeBytes { name in
        var end: LogPiece = LogPiece(name: [])
        try visitLog(name, in: id, now: now) {
          try visit($0)
          end = $0
        }
        end.removeMessages()
        var cursor: [UInt8]? = end.hasGroups ? [] : nil
        while let current: [UInt8] = cursor {
          (end.groupChunk, cursor) = GroupArchive.read(.log(name), at: current, store)
          try visit(end)
        }
      }
      last = name
    }
  }

  private func visitLog(
    _ name: UnsafeRawBufferPointer, in id: PartitionID, now: UInt64, _ visit: (LogPiece) throws -> Void
  ) rethrows {
    let settings: LogSettings = store.logSettings(KeyRef.log(name))
    var chunk = LogPiece(name: [UInt8](name))
    (chunk.position, chunk.limits) = (settings.first - settings.base, (settings.messages, settings.age, settings.bytes))
    chunk.hasGroups = settings.groups != .absent
    guard let log = store.messageLog(name, in: id) else { return try visit(chunk) }
    let end: UInt64 = max(log.pointee.end, settings.first)
    let first: UInt64 = store.firstKept(log, settings, end: end, now: now)
    chunk.position = first - settings.base
    for position in first..<end {
      let message: RecordView = store.message(at: position, of: log)!
      if chunk.count > 0, chunk.records.count + message.room > Keyspace.snapshotPage {
        try visit(chunk)
        (chunk.position, chunk.count, chunk.records) = (position - settings.base, 0, [])
      }
      chunk.records += message.bytes
      chunk.records += repeatElement(0, count: message.room - message.length)
      chunk.count += 1
    }
    try visit(chunk)
  }
}
