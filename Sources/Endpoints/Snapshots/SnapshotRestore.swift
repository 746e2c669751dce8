import Basics
import Engine
import ServerWire
import Topology
import Wire

/// A snapshot that a client sends back: the writes that it takes, and what became of them so far.
final class SnapshotRestore {
  /// An operation, and the number of records that it stands for. It is valid as long as the restore is.
  typealias Write = (operation: Operation, count: Int)

  /// The blocks, until `takeWrites`.
  private(set) var blocks: [SnapshotBlock] = []
  /// Whether what exists is replaced.
  let replaces: Bool
  /// Which clock the expiries refer to.
  private(set) var origin = SnapshotOrigin(time: 0)
  /// Settings of maps that are yet to be set.
  var maps: [RestoredSettings] = []
  /// The number of maps that keep their mode, because the saved one would hide their keys.
  var keptModes: Int = 0
  /// Whether it has messages of logs.
  var hasLogs = false
  private var counts = RestoreCounts()
  /// What blocks and writes point into.
  private var memory = Scratch(capacity: 1 << 10)

  /// Whether it changes what takes an admin: settings of maps, and logs that give way.
  var isForAdmins: Bool { !maps.isEmpty || (replaces && hasLogs) }

  init(_ body: UnsafeRawBufferPointer, replaces: Bool) throws(SnapshotError) {
    self.replaces = replaces
    let bytes = memory.copy(body)
    origin = try SnapshotReader(bytes).origin
    blocks = try SnapshotReader.blocks(bytes)
  }

  // MARK: Writes

  /// The writes of all blocks; none when it is called again.
  ///
  /// - Parameters:
  ///   - time: now, by the snapshot's clock.
  ///   - inRuns: whether all nodes know `RecordRun`.
  ///   - withResults: whether the cluster has only this snapshot's data, so that the results of its writes hold.
  func takeWrites(at time: UInt64, maps: borrowing MapTable, inRuns: Bool, withResults: Bool) -> [Write] {
    var writes: [Write] = []
    var runs = RecordRun.Builder(time: memory.copy(Array("\(time)".utf8)), ifNoneMatch: ifNoneMatch)
    var lastLog: [UInt8] = []
    for block in blocks {
      switch block {
      case .map: break
      case .records(var records):
        while let record = records.next() {
          // The map may be in another mode than it was.
          let name = KeyRef.unmarked(record.map)
          let map = name.isEmpty ? name : maps.marked(name)
          if record.isExpired(at: time) {
            counts.expired += 1
          } else if inRuns, RecordRun.takes(record), map.elementsEqual(record.map) {
            runs.add(record, of: PartitionID(hash: record.hash))
          } else {
            var operation = put(record, into: memory.copy(map), at: time)
            // Like a run, it ignores the setting: a backup must also load into a cluster without data directories.
            if maps.settings(of: name).syncs { operation.options.sync = .waived }
            writes.append((operation, 1))
          }
        }
      case .results(let partition, let bytes):
        var results = RecordCursor(bytes)
        while withResults, let record = results.next() { runs.add(record, of: partition) }
      case .log(var piece):
        // What the log had goes once.
        piece.replaces = replaces && piece.name != lastLog
        lastLog = piece.name
        var operation = Operation(kind: .restoreLog, key: KeyRef.log(memory.copy(piece.name)))
        operation.body = memory.copy(piece.bytes)
        writes.append((operation, piece.count))
      }
    }
    blocks = []
    return writes + runs.operations.map { ($0, 0) }
  }

  private var ifNoneMatch: UnsafeRawBufferPointer {
    let any: StaticString = "*"
    return UnsafeRawBufferPointer(start: any.utf8Start, count: replaces ? 0 : any.utf8CodeUnitCount)
  }

  /// Puts a value, with the time that it has left to live.
  private func put(_ record: RecordView, into map: UnsafeRawBufferPointer, at time: UInt64) -> Operation {
    var operation = Operation(kind: .put, key: KeyRef(map: map, key: record.key))
    operation.body = record.value
    operation.contentType = record.contentType
    operation.hasOptions = true
    operation.options.timeToLive = record.hasExpiry ? min(record.expiry - time, RecordRun.longestLife) : 0
    // What was kept for ever is, whatever its map says of new values.
    operation.options.bounds = FrameBounds()
    operation.options.bounds?.isLasting = true
    operation.options.ifNoneMatch = ifNoneMatch
    return operation
  }

  // MARK: Results

  /// Counts the result of a write of so many records. Returns false if it failed.
  func note(_ result: OperationResult, _ count: Int) -> Bool {
    switch result.status {
    case _ where result.status.isSuccess:
      counts.written += count
      if count == 0 { counts.add(result.value) }
    case .conflict, .conditionFailed: counts.kept += count
    default: return false
    }
    return true
  }

  /// What the client is told.
  var text: [UInt8] {
    var json = JSONWriter()
    json.object {
      $0.add("written", counts.written)
      $0.add("kept", counts.kept)
      $0.add("expired", counts.expired)
      if keptModes > 0 { $0.add("kept_modes", keptModes) }
    }
    return json.finish()
  }
}

extension Topology {
  /// Epochs that the cluster of a snapshot may have used after it.
  private static var epochMargin: UInt32 { 4096 }
  /// Leaves a quarter of the epochs for the life of the cluster.
  static var highestRestoredEpoch: Int64 { 3 << 30 }

  /// The command that makes revisions higher than those of a snapshot; nil if they are.
  ///
  /// A running cluster that has reached the epoch in any partition is taken for the snapshot's own, or a later one.
  func command(toExceed epoch: Epoch) -> TopologyCommand? {
    let isAbove = isRestoring ? partitions.allSatisfy { $0.epoch > epoch } : partitions.contains { $0.epoch >= epoch }
    return isAbove ? nil : .raiseEpochs(Epoch(epoch.rawValue + Topology.epochMargin))
  }
}
