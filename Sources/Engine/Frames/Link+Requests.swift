import Basics
import ServerWire
import Wire

// Builds the frames that carry relayed operations.
extension UnsafeMutablePointer where Pointee == Link {
  /// The frame that takes `room` bytes more: the open one while it has room.
  ///
  /// - Parameter partition: the operation's, if it must stay behind an interleaved value.
  func frame(behind partition: PartitionID?, room: Int)
    -> UnsafeMutablePointer<LinkFrame>
  {
    let most = pointee.frameLimit > 0 ? min(LinkFrame.blockCount, pointee.frameLimit) : 4096
    if let open = pointee.queue.last(where: { $0.pointee.partition == partition }), !open.pointee.isLong,
      open.pointee.end + room <= min(most, open.pointee.capacity), open.pointee.count < Int(UInt16.max)
    {
      return open
    }
    let frame = UnsafeMutablePointer<LinkFrame>.allocate(capacity: 1)
    frame.initialize(to: LinkFrame(capacity: max(LinkFrame.blockCount, FrameLayout.headCount + room)))
    frame.pointee.partition = partition
    pointee.queue.append(frame)
    return frame
  }

  /// A frame that has space for only one operation, so that its long wait keeps no other memory allocated.
  @inline(never)
  func frameForLongWait(behind partition: PartitionID?, room: Int) -> UnsafeMutablePointer<LinkFrame> {
    let frame: UnsafeMutablePointer<LinkFrame> = .allocate(capacity: 1)
    frame.initialize(to: LinkFrame(capacity: FrameLayout.headCount + room, entries: 1))
    (frame.pointee.partition, frame.pointee.isLongWait) = (partition, true)
    pointee.queue.append(frame)
    return frame
  }

  /// The value of a relayed put that has no reply yet.
  func value(of base: Delta.Base) -> UnsafeRawBufferPointer? {
    guard case .relayed(pointee.session, let id, let index) = base,
      let request: UnsafeMutablePointer<LinkFrame> = frame(id), index < request.pointee.count
    else { return nil }
    return request.value(at: Int(index))
  }

  /// An operation whose value follows its frame: a staged value is sent from where it is, another is copied once.
  func writeLong(
    _ operation: UnsafePointer<Operation>, _ form: RequestForm, _ token: WaitToken
  ) -> UnsafeMutablePointer<LinkFrame> {
    let body = operation.pointee.staged?.value ?? form.value
    let hash = operation.pointee.staged?.valueHash ?? xxh3(body.baseAddress, count: body.count, seed: 0)
    let frame = UnsafeMutablePointer<LinkFrame>.allocate(capacity: 1)
    frame.initialize(
      to: LinkFrame(
        capacity: RequestWriter.longCount(map: form.map.count, key: form.key.count, terms: form.terms)))
    let count = RequestWriter.writeLong(
      form.kind, .reply, map: form.map, key: form.key, value: body.count, hash: hash, terms: form.terms,
      to: frame.pointee.base + FrameLayout.headCount)
    frame.pointee.isLong = true
    frame.pointee.valueCount = body.count
    frame.pointee.staged = operation.pointee.staged
    if operation.pointee.staged == nil {
      frame.pointee.block = .allocate(byteCount: max(1, body.count), alignment: 16)
      frame.pointee.block!.copyMemory(from: body.baseAddress!, byteCount: body.count)
    }
    frame.pointee.add(token, room: count)
    pointee.queue.append(frame)
    pointee.bytes += frame.pointee.end - FrameLayout.headCount + body.count
    return frame
  }
}

extension UnsafeMutablePointer where Pointee == LinkFrame {
  /// The value of one of its operations.
  @inline(__always)
  func value(at index: Int) -> UnsafeRawBufferPointer {
    pointee.isLong ? pointee.value : OperationView(pointee.base + Int(pointee.entries[index].offset)).record.value
  }

  /// Makes bytes of a frame the tail of a chunk.
  func lend(
    _ bytes: UnsafeRawBufferPointer, _ chunk: UnsafeMutablePointer<Chunk>,
    _ connection: UnsafeMutablePointer<Connection>
  ) {
    pointee.holds += 1
    chunk.pointee.tail = bytes.baseAddress
    chunk.pointee.tailCount = bytes.count
    chunk.pointee.pin = Pin(kind: .frame, core: 0, segment: 0)
    chunk.pointee.frame = self
    connection.pointee.output.unsent += bytes.count
  }
}
