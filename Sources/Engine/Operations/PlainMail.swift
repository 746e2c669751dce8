import Basics
import ServerWire
import Wire

/// A plain GET or PUT of an HTTP client, for the core that owns its key. It has a fifth of the bytes of a
/// `MailRequest`, and both cores stay on their fast paths. The map's name, the key and the body follow it.
struct PlainRequest: BitwiseCopyable {
  let connection: ConnectionID
  let gap: UnsafeMutablePointer<Chunk>
  let hash: UInt64
  private let timeToLive: UInt64
  private let keyCount: UInt16
  private let bodyCount: UInt16
  let sender: UInt16
  private let mapCount: UInt8
  private let contentType: UInt8
  let isPut: Bool

  /// Whether an operation that `takesFastPath` can travel so.
  @inline(__always)
  static func fits(_ operation: UnsafePointer<Operation>) -> Bool {
    operation.pointee.body.count <= 16 << 10 && operation.pointee.contentType.literalCount == 0
  }

  /// Posts an operation that `fits`. Its answer is to fill the gap.
  @inline(__always)
  static func post(
    _ operation: UnsafePointer<Operation>, for connection: ConnectionID, _ gap: UnsafeMutablePointer<Chunk>,
    from sender: Int, to outbox: inout Outbox
  ) {
    let (key, body) = (operation.pointee.key, operation.pointee.body)
    let request = PlainRequest(
      connection: connection, gap: gap, hash: key.hash,
      timeToLive: operation.pointee.hasOptions ? operation.pointee.options.timeToLive : 0,
      keyCount: UInt16(key.keyCount), bodyCount: UInt16(body.count),
      sender: UInt16(sender), mapCount: UInt8(key.mapCount), contentType: operation.pointee.contentType.code,
      isPut: operation.pointee.kind == .put)
    let payload = outbox.begin(.plainRequest, MemoryLayout<Self>.stride &+ key.mapCount &+ key.keyCount &+ body.count)
    payload.storeBytes(of: request, as: Self.self)
    let names = payload + MemoryLayout<Self>.stride
    if key.mapCount > 0 { copyBytes(names, key.map, key.mapCount) }
    copyBytes(names + key.mapCount, key.key, key.keyCount)
    if let bytes = body.baseAddress { copyValue(names + key.mapCount + key.keyCount, bytes, body.count) }
  }

  /// Makes the operation of a request that lies in mail.
  @inline(__always)
  static func read(_ request: UnsafePointer<PlainRequest>, into operation: UnsafeMutablePointer<Operation>) {
    let names = UnsafeRawPointer(request + 1)
    let (mapCount, keyCount) = (Int(request.pointee.mapCount), Int(request.pointee.keyCount))
    operation.pointee.setPlain(
      request.pointee.isPut ? .put : .get,
      KeyRef(map: names, mapCount: mapCount, key: names + mapCount, keyCount: keyCount, hash: request.pointee.hash),
      UnsafeRawBufferPointer(start: names + mapCount + keyCount, count: Int(request.pointee.bodyCount)),
      contentType: request.pointee.contentType)
    operation.pointee.source = 0
    if request.pointee.timeToLive > 0 { operation.pointee.expire(after: request.pointee.timeToLive) }
  }

  /// Whom to answer if the result is not one that a `PlainReply` can tell.
  var requester: Requester {
    Requester(reply: ReplyTarget.http(connection, gap: gap), core: Int(sender), isPlainPut: isPut)
  }
}

/// The success of a `PlainRequest`. The value of a GET follows it.
struct PlainReply: BitwiseCopyable {
  let connection: ConnectionID
  let gap: UnsafeMutablePointer<Chunk>
  private let revision: Revision
  private var timeToLive: UInt64 = 0
  private var valueCount: UInt16 = 0
  private var contentType: UInt8 = 0
  private var staleness = Staleness.none
  private var isFound = false
  private var isNew = false

  private var status: Status { isNew ? .created : .ok }

  /// What `/v1/top` records if the reply is late.
  func slowResult(isReplicated: Bool) -> OperationResult {
    let result = OperationResult(status: status)
    return isReplicated && !isFound ? result.delayed(by: .concern) : result
  }

  /// Answers a GET with a record that has `RecordView.plainContent`.
  @inline(__always)
  static func post(
    _ record: RecordView, _ staleness: Staleness, now: UInt64, for request: UnsafePointer<PlainRequest>,
    to outbox: inout Outbox
  ) {
    let value = record.value
    let reply = PlainReply(
      connection: request.pointee.connection, gap: request.pointee.gap,
      revision: record.revision(in: PartitionID(hash: request.pointee.hash)),
      timeToLive: record.timeToLive(now: now), valueCount: UInt16(value.count),
      contentType: record.contentTypeCode, staleness: staleness, isFound: true)
    let payload = outbox.begin(.plainReply, MemoryLayout<Self>.stride &+ value.count)
    payload.storeBytes(of: reply, as: Self.self)
    copyValue(payload + MemoryLayout<Self>.stride, value.baseAddress.unsafelyUnwrapped, value.count)
  }

  /// Answers a PUT.
  @inline(__always)
  static func post(
    stored status: Status, _ revision: Revision, for connection: ConnectionID, _ gap: UnsafeMutablePointer<Chunk>,
    to outbox: inout Outbox
  ) {
    let reply = PlainReply(connection: connection, gap: gap, revision: revision, isNew: status == .created)
    outbox.post(.plainReply, reply)
  }

  /// Writes the response of a reply that lies in mail into its gap.
  @inline(__always)
  static func fill(
    _ reply: UnsafePointer<PlainReply>, _ connection: UnsafeMutablePointer<Connection>,
    _ connections: inout Connections, _ head: inout PlainHead, _ metrics: inout Metrics, now: UInt64
  ) {
    let (gap, count) = (reply.pointee.gap, Int(reply.pointee.valueCount))
    let pending = gap.pending.pointee
    connection.pointee.output.close(gap)
    var at = gap.bytes
    if reply.pointee.isFound {
      at += head.writeFound(
        contentLength: count, contentType: reply.pointee.contentType, revision: reply.pointee.revision, to: at)
      if reply.pointee.timeToLive > 0 { at = PlainHead.add(timeToLive: reply.pointee.timeToLive, before: at) }
      if reply.pointee.staleness != .none { at = reply.pointee.staleness.addField(toHeadEndingAt: at) }
      copyValue(at, reply + 1, count)
    } else {
      at += head.writeStored(isNew: reply.pointee.isNew, revision: reply.pointee.revision, to: at)
    }
    metrics.answered(pending.route, reply.pointee.status, nanoseconds: now &- pending.started)
    connections.advance(connection, gap, at + count - gap.bytes)
  }
}

extension RecordView {
  /// The value and its content type, if a GET is answered with the usual fields alone and with a copy of the value.
  @inline(always)
  func plainContent(_ limits: borrowing Limits) -> (value: UnsafeRawBufferPointer, type: UInt8)? {
    let (value, type) = (value, contentTypeCode)
    guard value.count <= limits.copiedValue, !isTouched, type == ContentType.absent || !ContentType.isActive(code: type)
    else { return nil }
    return (value, type)
  }

  /// Milliseconds until it expires; 0 if it never does.
  @inline(always) func timeToLive(now: UInt64) -> UInt64 { expiry == 0 ? 0 : expiry > now ? expiry &- now : 1 }
}

extension Staleness {
  /// Inserts its field in front of the empty line that ends a head. Returns the new end.
  @inline(never)
  func addField(toHeadEndingAt end: UnsafeMutableRawPointer) -> UnsafeMutableRawPointer {
    guard let field else { return end }
    let at = end - 2
    at.copyMemory(from: field.utf8Start, byteCount: field.utf8CodeUnitCount)
    (at + field.utf8CodeUnitCount).storeBytes(of: UInt16(0x0A0D).littleEndian, as: UInt16.self)
    return end + field.utf8CodeUnitCount
  }
}
