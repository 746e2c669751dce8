import Wire

/// A message as a log stores it.
struct LogRecord: Equatable {
  let position: UInt64
  let epoch: Epoch
  let bytes: [UInt8]
}

/// Where a loop over a log's messages stands. It notices when the log has started again or has dropped messages.
struct LogPosition {
  /// 0 for the oldest message that is kept, and `.max` for the next one that is appended.
  private(set) var next: UInt64
  /// Whether messages may be missing before the next one that is handed out.
  private var hasGap = false
  /// Of the last page. A log that is removed or replaced gets another base, and an empty one has none yet.
  private var generation: (cluster: UniqueID, base: UInt64?)?
  /// The last message that was read.
  private(set) var last: LogRecord?

  init(next: UInt64) { self.next = next }

  /// Whether any page was read.
  var hasPage: Bool { generation != nil }

  /// Whether the last message must be read again to tell if the next one belongs to the same log. A failover, a restart
  /// and the loss of the log all change the epoch or the cluster, but only a loss replaces the last message.
  func mustCompare(_ next: LogRecord?, from cluster: UniqueID) -> Bool {
    generation?.cluster != cluster || next.map { $0.epoch != last?.epoch } ?? false
  }

  /// Takes what the log now has from the last message on. Returns false if reading starts over.
  mutating func compare(_ record: LogRecord?, from cluster: UniqueID) -> Bool {
    // Without that message, `accept` decides by the cluster.
    guard record?.position == last?.position else { return true }
    guard record == last else {
      restart()
      return false
    }
    generation?.cluster = cluster
    return true
  }

  /// Returns false if the page is of another log than those before it. Reading starts over then.
  mutating func accept(_ page: MessagePage, from cluster: UniqueID) -> Bool {
    let isSame = generation.map { $0.cluster == cluster && $0.base ?? page.base == page.base } ?? true
    guard isSame, page.last >= last?.position ?? 0 else {
      restart()
      return false
    }
    generation = (cluster, page.last > 0 ? page.base : nil)
    if next != 0, next < page.first { hasGap = true }
    // Messages that were under way when a reader started "now" may have been taken back since.
    next = next == .max ? min(page.next, page.last + 1) : page.next
    return true
  }

  /// Continues with the oldest message.
  mutating func restart() { (next, last, generation, hasGap) = (0, nil, nil, true) }

  /// Records a message. Returns whether it follows a gap.
  mutating func pass(_ record: LogRecord) -> Bool {
    last = record
    return exchange(&hasGap, with: false)
  }
}
