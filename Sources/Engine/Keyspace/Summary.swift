import Basics
import ServerWire
import Topology
import Wire

/// The value of `OperationKind.summarize`: what one core is asked to report. Frames.md specifies the encoding.
package struct SummaryRequest: Equatable {
  /// What can be summarized.
  package enum Subject: UInt8 {
    /// One entry per map, with its keys and, since 0.4.0, its bytes and evictions. 0.5.0 adds the bytes of its indexes.
    case maps
    /// One entry per log, with the values of `LogSummary`.
    case logs
    /// One entry per `UsageFigure`.
    case usage
    /// An `ActivityReport` of all cores, instead of a `Summary` of one.
    case activity
  }

  /// What is summarized.
  package let subject: Subject
  /// The partitions to report on. The core that has the first of them replies.
  package var partitions = PartitionSet.all
  /// The maximum number of entries.
  package var limit = Limits.summaryEntries
  /// Only names that sort after this one.
  package var after: [UInt8] = []
  /// Only names that start with one of these.
  package var prefixes: [[UInt8]] = [[]]

  package init(
    subject: Subject, partitions: PartitionSet = PartitionSet.all, limit: Int = Limits.summaryEntries,
    after: [UInt8] = [], prefixes: [[UInt8]] = [[]]
  ) {
    self.subject = subject
    self.partitions = partitions
    self.limit = limit
    self.after = after
    self.prefixes = prefixes
  }

  func includes(_ name: some Collection<UInt8>) -> Bool {
    after.lexicographicallyPrecedes(name) && prefixes.contains { name.starts(with: $0) }
  }

  /// The encoding.
  package var bytes: [UInt8] {
    var writer = BeaconWriter()
    writer.u8(subject.rawValue)
    writer.partitions(partitions)
    writer.u16(UInt16(limit))
    writer.block(after)
    for prefix in prefixes { writer.block(prefix) }
    return writer.bytes
  }
}

extension SummaryRequest {
  package init(decoding bytes: UnsafeRawBufferPointer) throws(BeaconError) {
    var reader = BeaconReader(bytes)
    guard let subject = Subject(rawValue: try reader.u8()) else { throw .malformed }
    self.init(subject: subject, prefixes: [])
    partitions = try reader.partitions()
    limit = try reader.count16(atMost: Limits.summaryEntries)
    after = try reader.block()
    while reader.remaining > 0 { prefixes.append(try reader.block()) }
  }
}

extension Operation {
  /// Whether an operation of a frame involves all cores, so that a task serves it.
  @inline(__always)
  static func needsTask(_ operation: UnsafePointer<Operation>) -> Bool {
    let kind = operation.pointee.kind
    if kind == .listValues {
      return operation.pointee.body.first == RangeQuery.marker || ListingTerms(operation.pointee.body)?.isWhole == true
    }
    if kind.concernsGroup || operation.pointee.isWaitingWrite { return !operation.pointee.isRelayed }
    if kind == .setLog { return operation.pointee.body.isEmpty && !operation.pointee.isRelayed }
    guard kind == .summarize else { return kind.concernsMap }
    return operation.pointee.body.first == SummaryRequest.Subject.activity.rawValue
  }
}

/// One core's reply to a `SummaryRequest`.
package struct Summary: Equatable {
  /// One map or log.
  package struct Entry: Equatable {
    /// Its name, and the figures of the subject.
    package let name: [UInt8]
    package let values: [UInt64]

    package init(name: [UInt8], values: [UInt64]) {
      self.name = name
      self.values = values
    }
  }

  /// The node that replied.
  package let node: NodeID
  /// The first partition that the core didn't examine. The rest need another request.
  package var end: Int
  /// The requested partitions before `end` that the node has a readable copy of. Only these were counted.
  package var covered = PartitionSet()
  package var staleness = Staleness.none
  /// Whether more entries follow the last one.
  package var isTruncated = false
  /// Whether some keys belong to maps that `MapCounts` doesn't track.
  package var hasUntrackedKeys = false
  /// Maps and logs are sorted by name.
  package var entries: [Entry] = []

  /// Appends entries in order until the reply is full. `values` returns nil for a name that is to be left out.
  mutating func fill<Item>(
    with items: [(name: [UInt8], item: Item)], limit: Int, values: ([UInt8], Item) -> [UInt64]?
  ) {
    var size = 0
    for (name, item) in items.sorted(by: { $0.name.lexicographicallyPrecedes($1.name) }) {
      guard let values = values(name, item) else { continue }
      size += 3 + name.count + 8 * values.count
      guard entries.count < limit, size <= Limits.summaryBytes else {
        isTruncated = true
        return
      }
      entries.append(Entry(name: name, values: values))
    }
  }

  var bytes: [UInt8] {
    var writer = BeaconWriter()
    writer.id(node)
    writer.u16(UInt16(end))
    writer.partitions(covered)
    writer.u8(staleness.rawValue)
    writer.u8(isTruncated ? 1 : 0)
    writer.u8(hasUntrackedKeys ? 1 : 0)
    for entry in entries {
      writer.block(entry.name)
      writer.u8(UInt8(entry.values.count))
      for value in entry.values { writer.u64(value) }
    }
    return writer.bytes
  }
}

extension Summary {
  package init(decoding bytes: UnsafeRawBufferPointer) throws(BeaconError) {
    var reader = BeaconReader(bytes)
    let node = try reader.id()
    self.init(node: node, end: try reader.count16(atMost: partitionCount))
    covered = try reader.partitions()
    guard let staleness = Staleness(rawValue: try reader.u8()) else { throw .malformed }
    self.staleness = staleness
    isTruncated = try reader.flag()
    hasUntrackedKeys = try reader.flag()
    while reader.remaining > 0 {
      let name = try reader.block()
      var values: [UInt64] = []
      for _ in 0..<(try reader.u8()) { values.append(try reader.u64()) }
      entries.append(Entry(name: name, values: values))
    }
  }
}

/// The size and retention limits of a log.
package struct LogSummary {
  /// The positions of the oldest and the newest message, as clients see them.
  package let first: UInt64
  package let last: UInt64
  package let bytes: UInt64
  /// Only the limits are meaningful.
  package var settings: LogSettings
  /// The number of its consumer groups.
  package var groups: UInt64 = 0

  var values: [UInt64] {
    [first, last, bytes, settings.messages, settings.age, settings.bytes] + (groups > 0 ? [groups] : [])
  }
}

extension LogSummary {
  package init?(values: [UInt64]) {
    guard values.count >= 6 else { return nil }
    self.init(first: values[0], last: values[1], bytes: values[2], settings: LogSettings())
    (settings.messages, settings.age, settings.bytes) = (values[3], values[4], values[5])
    if values.count > 6 { groups = values[6] }
  }
}

/// What `/v1/usage` shows of each node. The raw values are the names in summaries and in JSON.
package enum UsageFigure: String, CaseIterable {
  case memoryUsed = "memory_used"
  case memoryLimit = "memory_limit"
  case reads
  case writes
  case logRequests = "log_requests"

  /// One core's share.
  func value(_ shard: borrowing Shard) -> UInt64 {
    let own = UsageRelay.Counts(shard.metrics)
    switch self {
    case .memoryUsed: return UInt64(clamping: shard.store.usedBytes - shard.store.deadBytes)
    case .memoryLimit: return UInt64(shard.configuration.dataLimit)
    case .reads: return own.reads + shard.usage.received.reads
    case .writes: return own.writes + shard.usage.received.writes
    case .logRequests: return own.logRequests + shard.usage.received.logRequests
    }
  }
}

extension BeaconWriter {
  /// Appends a bitmap of 128 bytes.
  fileprivate mutating func partitions(_ set: PartitionSet) {
    var bitmap = [UInt8](repeating: 0, count: partitionCount / 8)
    for partition in set.all(sharedWith: .all) { bitmap[partition / 8] |= 1 << UInt8(partition % 8) }
    raw(bitmap)
  }
}

extension BeaconReader {
  fileprivate mutating func partitions() throws(BeaconError) -> PartitionSet {
    let bitmap = try take(partitionCount / 8)
    var set = PartitionSet()
    for partition in 0..<partitionCount where bitmap[partition / 8] >> UInt8(partition % 8) & 1 == 1 {
      set.insert(partition)
    }
    return set
  }
}

extension Problem {
  package static var badSummary: Problem {
    Problem(.invalid, "Only nodes can request summaries. Use GET /v1/maps, /v1/logs or /v1/usage.")
  }
}
