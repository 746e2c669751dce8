import Basics
import Engine
import ServerWire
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

  private var entries: [SharedBuffers.Key: Entry] = [:]
  private let releases = Releases()
  /// Each source of a reader waits for one at most.
  fileprivate var fetches: [SharedBuffers.Key: ValueFetch] = [:]

  @inline(__always) var hasReleases: Bool { !releases.pending.isEmpty }

  /// The value of a record, if a stream has it already. The record may be a stub.
  func find(_ record: RecordView, in partition: PartitionID) -> LargeValue? {
    entries[Self.key(record, partition)]?.value
  }

  private static func key(_ record: RecordView, _ partition: PartitionID) -> SharedBuffers.Key {
    SharedBuffers.Key(revision: record.revision(in: partition), variant: [UInt64(record.checksum)])
  }

  /// The value of a record. Unless a stream has it already, it is pinned if it is in this core's log, else copied.
  static func value(of record: RecordView, in partition: PartitionID, isInLog: Bool, _ context: inout some TaskHost)
    -> LargeValue
  {
    if let value = context.state.watches.values.find(record, in: partition) { return value }
    let isJSON = record.contentType.code == ContentType.json
    return insert(record.value, key(record, partition), pin: .none, isInLog: isInLog, isJSON: isJSON, &context)
  }

  /// Takes over the pin, or makes one.
  fileprivate static func insert(
    _ bytes: UnsafeRawBufferPointer, _ key: SharedBuffers.Key, pin: Pin, isInLog: Bool, isJSON: Bool,
    _ context: inout some TaskHost
  ) -> LargeValue {
    var kept = SharedBuffers.Reference(bytes: bytes, pin: pin)
    if pin.kind == .none, isInLog {
      let pin = context.shard.pin(bytes)
      kept = SharedBuffers.Reference(bytes: bytes, pin: pin)
    } else if pin.kind == .none {
      kept = context.connections.share(bytes.heapCopy(), as: key)
    }
    let value = LargeValue(
      kept.bytes, key: key, pin: kept.pin, isJSON: isJSON, releases: context.state.watches.values.releases)
    context.state.watches.values.entries[key] = Entry(value: value)
    return value
  }

  /// Unpins the values that no stream needs any more.
  static func release(_ context: inout some TaskHost) {
    while let (key, pin) = context.state.watches.values.releases.pending.popLast() {
      if context.state.watches.values.entries[key]?.value == nil { context.state.watches.values.entries[key] = nil }
      context.release(pin, of: UnsafeRawBufferPointer(start: nil, count: 0))
    }
  }

  /// Asks the owner for the value of a stub, unless that is under way. The reader gets its page again afterwards.
  static func fetch(
    _ stub: RecordView, page: UnsafeRawBufferPointer, for reader: WatchReader, source: Int,
    _ context: inout some TaskHost
  ) {
    let key = key(stub, PartitionID(hash: stub.hash))
    let fetch = context.state.watches.values.fetches[key] ?? ValueFetch(stub, key, reader.watch.topic)
    fetch.waiters.append((reader, source, [UInt8](page)))
    if fetch.id == 0 { fetch.start(&context) }
  }
}

/// A request for the value of a stub, and the pages that wait for it.
private final class ValueFetch: RequestTask {
  var id: UInt32 = 0
  var waiters: [(reader: WatchReader, source: Int, page: [UInt8])] = []
  private let key: SharedBuffers.Key
  private let topic: WatchTopic
  private let count: Int
  private let isJSON: Bool

  /// Milliseconds that a value may take to come from another node: the largest one at about 1 MB/s.
  private static var timeout: UInt32 { 60_000 }

  init(_ stub: RecordView, _ key: SharedBuffers.Key, _ topic: WatchTopic) {
    (self.key, self.topic) = (key, topic)
    (count, isJSON) = (stub.value.count, stub.contentType.code == ContentType.json)
  }

  func start(_ context: inout some TaskHost) {
    context.tasks.add(self)
    context.state.watches.values.fetches[key] = self
    let partition = key.revision.partition
    var request = ChangePage()
    request.wantsRecord = true
    request.places = [ChangePage.Place(Int(partition.rawValue), key.revision.offset.rawValue)]
    let result = topic.withOperation(request, partition, timeout: Self.timeout) {
      context.submit($0, replyTo: .task(id, element: 0, client: nil))
    }
    if let result { receive(result, element: 0, &context) }
  }

  func receive(_ result: OperationResult, element: Int, _ context: inout some TaskHost) {
    receive(result, pin: .none, element: element, &context)
  }

  func receive(_ result: OperationResult, pin: Pin, element: Int, _ context: inout some TaskHost) {
    context.tasks.remove(id)
    context.state.watches.values.fetches[key] = nil
    // A link delivers the value alone.
    let bytes = result.form.isRecord ? RecordView(result.value.baseAddress!).value : result.value
    guard result.status == .ok, result.hasRevision, result.revision == key.revision, bytes.count == count else {
      // The value was replaced, or its owner can't send it now. The readers haven't advanced, and ask again.
      context.release(pin, of: result.value)
      for waiter in waiters {
        waiter.reader.watch.setAsked(waiter.source, false)
        waiter.reader.retryLater(&context)
      }
      return
    }
    let canKeep = pin.kind == .segment || pin.kind == .shared
    let value = LargeValues.insert(
      bytes, key, pin: canKeep ? pin : .none, isInLog: result.isInLog, isJSON: isJSON, &context)
    if !canKeep { context.release(pin, of: result.value) }
    withExtendedLifetime(value) {
      for waiter in waiters {
        waiter.page.withUnsafeBytes {
          waiter.reader.receive(OperationResult(value: $0), element: waiter.source, &context)
        }
      }
    }
  }
}
