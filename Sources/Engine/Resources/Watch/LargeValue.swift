import Wire

/// A value above `Limits.largeValue` that streams send. A core has one instance for each record, whatever the number of
/// streams: it pins the record in the log, or holds the only copy of another node's.
final class LargeValue {
  /// What the bytes are, which decides how they are encoded.
  enum Content { case json, text, binary }

  let bytes: UnsafeRawBufferPointer
  private let key: SharedBuffers.Key
  private let pin: Pin
  private let releases: LargeValues.Releases
  /// Known once `classify` has read enough.
  private var content: Content?
  private var checked = 0
  /// Only for a value that is declared as JSON.
  private var syntax: JSONSyntaxCheck?

  fileprivate init(
    _ bytes: UnsafeRawBufferPointer, key: SharedBuffers.Key, pin: Pin, isJSON: Bool, releases: LargeValues.Releases
  ) {
    self.bytes = bytes
    self.key = key
    self.pin = pin
    self.releases = releases
    syntax = isJSON ? JSONSyntaxCheck() : nil
  }

  deinit { releases.pending.append((key, pin)) }

  /// Continues to find out what the bytes are, reading about `budget` of them at most. Returns nil until that is known.
  func classify(budget: inout Int) -> Content? {
    while content == nil, budget > 0 {
      let chunk = textChunk(from: checked, atMost: 64 << 10)
      checked += chunk.count
      budget -= chunk.count
      syntax?.consume(chunk)
      if !Text.isUTF8(chunk.baseAddress!.assumingMemoryBound(to: UInt8.self), chunk.count) {
        content = .binary
      } else if checked == bytes.count {
        content = syntax?.isValid == true ? .json : .text
      }
    }
    return content
  }

  /// The next bytes, ending between two characters if they are UTF-8. `count` is at least 4.
  func textChunk(from start: Int, atMost count: Int) -> UnsafeRawBufferPointer {
    var end = min(bytes.count, start + count)
    for _ in 0..<3 where end < bytes.count && bytes[end] & 0xC0 == 0x80 { end -= 1 }
    return UnsafeRawBufferPointer(rebasing: bytes[start..<end])
  }
}

/// The large values that a core's streams are sending, and those that are being fetched for them.
struct LargeValues {
  /// Pins of values that no stream needs any more. A value can't reach the store when it is deinitialised.
  final class Releases {
    fileprivate var pending: [(key: SharedBuffers.Key, pin: Pin)] = []
  }

  private struct Entry {
    weak var value: LargeValue?
  }

  /// A request for the value of a stub, and the pages that wait for it.
  private struct Fetch {
    let key: SharedBuffers.Key
    let count: Int
    let isJSON: Bool
    var waiters: [(reader: WatchReader, source: Int, page: [UInt8])] = []
  }

  private var entries: [SharedBuffers.Key: Entry] = [:]
  private let releases = Releases()
  /// By the number that their results carry. Each source of a reader waits for one at most.
  private var fetches: [UInt32: Fetch] = [:]
  private var fetchIDs: [SharedBuffers.Key: UInt32] = [:]

  @inline(__always) var hasReleases: Bool { !releases.pending.isEmpty }

  /// Whether a result with this number is for `finishFetch`.
  func isFetching(_ id: UInt32) -> Bool { !fetches.isEmpty && fetches[id] != nil }

  /// The value of a record, if a stream has it already. The record may be a stub.
  func find(_ record: RecordView, in partition: PartitionID) -> LargeValue? {
    entries[Self.key(record, partition)]?.value
  }

  private static func key(_ record: RecordView, _ partition: PartitionID) -> SharedBuffers.Key {
    SharedBuffers.Key(revision: record.revision(in: partition), variant: [UInt64(record.checksum)])
  }

  /// The value of a record. Unless a stream has it already, it is pinned if it is in this core's log, else copied.
  static func value(of record: RecordView, in partition: PartitionID, isInLog: Bool, core: inout Core) -> LargeValue {
    if let value = core.resources.watches.values.find(record, in: partition) { return value }
    let isJSON = record.contentType.code == ContentType.json
    return insert(record.value, key(record, partition), pin: .none, isInLog: isInLog, isJSON: isJSON, core: &core)
  }

  /// Takes over the pin, or makes one.
  private static func insert(
    _ bytes: UnsafeRawBufferPointer, _ key: SharedBuffers.Key, pin: Pin, isInLog: Bool, isJSON: Bool, core: inout Core
  ) -> LargeValue {
    var kept = SharedBuffers.Reference(bytes: bytes, pin: pin)
    if pin.kind == .none, isInLog {
      let pin = Pin(kind: .segment, core: UInt16(core.index), segment: core.shard.store.pin(bytes))
      kept = SharedBuffers.Reference(bytes: bytes, pin: pin)
    } else if pin.kind == .none {
      kept = core.connections.share(bytes.heapCopy(), as: key)
    }
    let value = LargeValue(
      kept.bytes, key: key, pin: kept.pin, isJSON: isJSON, releases: core.resources.watches.values.releases)
    core.resources.watches.values.entries[key] = Entry(value: value)
    return value
  }

  /// Unpins the values that no stream needs any more.
  static func release(_ core: inout Core) {
    while let (key, pin) = core.resources.watches.values.releases.pending.popLast() {
      if core.resources.watches.values.entries[key]?.value == nil { core.resources.watches.values.entries[key] = nil }
      core.connections.release(pin, of: OperationResult(status: .ok).value, &core.shard)
    }
  }

  // MARK: Fetching

  /// Asks the owner for the value of a stub, unless that is under way. The reader gets its page again afterwards.
  static func fetch(
    _ stub: RecordView, page: UnsafeRawBufferPointer, for reader: WatchReader, source: Int, core: inout Core
  ) {
    let partition = PartitionID(hash: stub.hash)
    let key = key(stub, partition)
    let waiter = (reader: reader, source: source, page: [UInt8](page))
    if let id = core.resources.watches.values.fetchIDs[key] {
      return core.resources.watches.values.fetches[id]!.waiters.append(waiter)
    }
    let id = core.resources.newNumber()
    core.resources.watches.values.fetchIDs[key] = id
    core.resources.watches.values.fetches[id] = Fetch(
      key: key, count: stub.value.count, isJSON: stub.contentType.code == ContentType.json, waiters: [waiter])
    var request = ChangePage()
    request.wantsRecord = true
    request.places = [ChangePage.Place(Int(partition.rawValue), stub.offset.rawValue)]
    let target = ReplyTarget.task(id, element: 0, client: nil)
    let result = reader.watch.topic.withOperation(request, partition, timeout: transferTimeout) { operation in
      core.submit(operation, at: Destination(rawValue: core.destination(of: operation)), over: nil) { _ in target }
    }
    if let result { finishFetch(id, result, pin: .none, core: &core) }
  }

  /// Milliseconds that a value may take to come from another node: the largest one at about 1 MB/s.
  private static var transferTimeout: UInt32 { 60_000 }

  /// Takes the result of a fetch, and its pin.
  static func finishFetch(_ id: UInt32, _ result: OperationResult, pin: Pin, core: inout Core) {
    let fetch = core.resources.watches.values.fetches.removeValue(forKey: id)!
    core.resources.watches.values.fetchIDs[fetch.key] = nil
    // A link delivers the value alone.
    let bytes = result.form.isRecord ? RecordView(result.value.baseAddress!).value : result.value
    guard result.status == .ok, result.hasRevision, result.revision == fetch.key.revision, bytes.count == fetch.count
    else {
      // The value was replaced, or its owner can't send it now. The readers haven't advanced, and ask again.
      core.connections.release(pin, of: result.value, &core.shard)
      for waiter in fetch.waiters {
        waiter.reader.watch.setAsked(waiter.source, false)
        core.resources.watches.retry(waiter.reader, now: core.monotonic)
      }
      return
    }
    let canKeep = pin.kind == .segment || pin.kind == .shared
    let value = insert(
      bytes, fetch.key, pin: canKeep ? pin : .none, isInLog: result.isInLog, isJSON: fetch.isJSON, core: &core)
    if !canKeep { core.connections.release(pin, of: result.value, &core.shard) }
    withExtendedLifetime(value) {
      for waiter in fetch.waiters {
        var page = OperationResult(status: .ok)
        waiter.page.withUnsafeBytes {
          page.value = $0
          core.noteChanges(page, waiter.source, waiter.reader)
        }
      }
    }
  }
}
