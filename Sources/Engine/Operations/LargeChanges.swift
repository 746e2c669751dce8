import Basics
import Wire

// A page of changes ends with its first large record, which is never copied into it. A node that watches gets a stub
// and fetches the value once for all its clients; any other reader is sent the record straight from the log.

extension RecordView {
  /// Whether its value is larger than `Limits.largeValue`.
  @inline(__always) package var isLarge: Bool { length > Limits.largeValue && length &- valueStart > Limits.largeValue }
}

extension ChangePage {
  /// The page with its records, the last one cut off before its value.
  func bytes(withStubOfLast records: borrowing RecordList) -> [UInt8] {
    var page = bytes
    for index in 0..<records.count {
      let record = records[index]
      page += UnsafeRawBufferPointer(
        start: record.base, count: index == records.count - 1 ? record.valueStart : record.room)
    }
    return page
  }

  /// The stub that the records of this page end with; nil if they end with none.
  package func stub(_ records: UnsafeRawBufferPointer) -> RecordView? {
    guard hasStubs, count > 0 else { return nil }
    var rest = records
    for _ in 1..<count {
      guard let record = try? RecordView(checkingLayout: rest) else { return nil }
      rest = UnsafeRawBufferPointer(rebasing: rest.dropFirst(record.room))
    }
    guard let stub = try? RecordView(checkingStart: rest), stub.isLarge else { return nil }
    return stub
  }

  /// The result of a request that `wantsRecord`: a put of this map that is committed and still in the log.
  func record(ofMap map: UnsafeRawBufferPointer, in store: borrowing Store, partitions: Range<Int>) -> OperationResult {
    guard places.count == 1, partitions.contains(places[0].partition) else { return OperationResult(.badChanges) }
    let (partition, offset) = (PartitionID(UInt16(places[0].partition)), Offset(places[0].offset))
    var found = RecordList(capacity: 4)
    _ = store.scan(partition, from: offset, maximumBytes: 1, into: &found)
    guard found.count > 0, found[0].offset == offset, found[0].isPut, found[0].map.elementsEqual(map),
      offset.rawValue <= store.committedOffset(of: partition)
    else { return OperationResult(Problem(.notFound, "The record is no longer in the log.")) }
    var result = OperationResult(stored: .ok, found[0].revision(in: partition))
    result.form = .oldRecord
    result.isInLog = true
    result.value = found[0].bytes
    return result
  }
}

/// A page of changes whose last value is still in the log. As a result's value, it is the page up to that value,
/// followed by the address of the record.
struct InPlaceChange {
  private let front: UnsafeRawBufferPointer
  let record: RecordView

  init(_ result: OperationResult) {
    front = UnsafeRawBufferPointer(rebasing: result.value.dropLast(MemoryLayout<RecordView>.size))
    record = result.value.loadUnaligned(fromByteOffset: front.count, as: RecordView.self)
  }

  static func result(_ page: ChangePage, _ records: borrowing RecordList, _ scratch: inout Scratch) -> OperationResult {
    let address = withUnsafeBytes(of: records[records.count - 1]) { [UInt8]($0) }
    var result = OperationResult(status: .ok)
    result.isInPlace = true
    result.value = scratch.copy(page.bytes(withStubOfLast: records) + address)
    return result
  }

  /// The rest of the page: the value and its padding.
  var tail: UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: record.base + record.valueStart, count: record.room - record.valueStart)
  }

  /// The REPLY up to the tail.
  ///
  /// - Parameter isLong: whether the page is to follow its frame even if it would fit into one.
  func reply(id: UInt64, index: Int, isLong: Bool, _ binding: FrameBinding) -> [UInt8] {
    let isLong = isLong || front.count + tail.count > FrameLayout.maximumBody
    return isLong ? wrapped(id, index, binding) : whole(id, index, binding)
  }

  private static var headCount: Int { FrameLayout.headCount + ResultLayout.headCount }

  /// A frame that contains the page, up to the tail.
  private func whole(_ id: UInt64, _ index: Int, _ binding: FrameBinding) -> [UInt8] {
    var reply = [UInt8](repeating: 0, count: Self.headCount) + front
    reply.withUnsafeMutableBytes { frame in
      ResultLayout.write(
        to: frame.baseAddress! + FrameLayout.headCount, index: index, status: Status.ok.rawValue, .value,
        length: front.count + tail.count, revision: FrameRevision.absent)
      FrameLayout.sealReply(frame, followedBy: tail, id: id, binding)
    }
    return reply
  }

  /// A frame whose long value is the page, in a record without a key; then the page up to the tail.
  private func wrapped(_ id: UInt64, _ index: Int, _ binding: FrameBinding) -> [UInt8] {
    let hash = HashStream()
    for part in [front, tail] { hash.update(part.baseAddress!, count: part.count) }
    let head = RecordHead(kind: .put, epoch: Epoch(0), offset: Offset(0), time: 0)
    let length = head.prefixCount + front.count + tail.count
    var reply = [UInt8](repeating: 0, count: Self.headCount + head.prefixCount)
    reply.withUnsafeMutableBytes { frame in
      let base = frame.baseAddress!
      ResultLayout.write(
        to: base + FrameLayout.headCount, index: index, status: Status.ok.rawValue, .record, length: length,
        revision: FrameRevision.absent)
      head.write(to: base + Self.headCount, length: length, mapCount: 0, keyCount: 0)
      RecordLayout.seal(base + Self.headCount, valueStart: head.prefixCount, valueHash: hash.finish())
      FrameLayout.seal(base, length: frame.count, .reply, isLong: true, count: 1, id: id, binding)
    }
    return reply + front
  }
}

extension OperationResult {
  /// Whether it is the large result of a read that a REPLY needs a copy of. Such a read can be refused and repeated.
  @inline(__always)
  func isCopiedRead(_ kind: OperationKind, pin: Pin) -> Bool {
    value.count > Limits.largeValue && !isInLog && !isInPlace && !kind.isWrite && !kind.concernsJobs
      && kind != .readPartition && (kind != .get || pin.kind != .shared)
  }
}
