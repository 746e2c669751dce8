/// A job, as a worker gets it: the result of `takeJob` and `pullJob`. Little-endian.
///
/// ```
///  0  16 bytes: the ticket, by which the worker finishes the job (`FrameRevision`); zeros where there is no job
/// 16  u32  milliseconds that the worker has
/// 20  u32  jobs of this kind that wait for a worker
/// 24  u16  of `pullJob`: the first partition whose jobs the answer is about
/// 26  u16  the partition behind the last one
/// 28  u32  1 if what was sent is a write that removes the key, else 0
/// 32       of a job: the record of what was sent: its type in place of the map's name, the key, content type and body.
///          Behind it, padded to a multiple of 8, the record that the key has, if it has a value
/// ```
package struct JobPage {
  /// Names the job and the worker that has it; nil where there is no job.
  package var ticket: Revision?
  /// Milliseconds that the worker has.
  package var time: UInt32 = 0
  /// Others that wait.
  package var waiting: UInt32 = 0
  /// The partitions whose jobs it is about.
  package var partitions = 0..<0
  /// Whether what was sent is a write that removes the key.
  package var removes = false
  /// What was sent, and the value that the key has. They lie in the bytes that the page was read from.
  package private(set) var sent: RecordView?
  package private(set) var current: RecordView?

  /// Bytes before the records.
  package static var headCount: Int { 32 }

  package init() {}

  /// Reads what `write` and records behind it make; nil for anything else.
  package init?(_ bytes: UnsafeRawBufferPointer) {
    guard bytes.count >= JobPage.headCount, let base = bytes.baseAddress else { return nil }
    func word(_ offset: Int) -> UInt32 {
      UInt32(littleEndian: base.loadUnaligned(fromByteOffset: offset, as: UInt32.self))
    }
    let ticket = FrameRevision.read(base)
    time = word(16)
    waiting = word(20)
    let (first, end) = (Int(word(24) & 0xFFFF), Int(word(24) >> 16))
    guard first <= end, end <= partitionCount else { return nil }
    partitions = first..<end
    removes = word(28) & 1 != 0
    guard ticket != FrameRevision.absent else { return }
    self.ticket = ticket
    var rest = UnsafeRawBufferPointer(rebasing: bytes[JobPage.headCount...])
    guard let sent = try? RecordView(checkingLayout: rest), sent.room <= rest.count else { return nil }
    self.sent = sent
    rest = UnsafeRawBufferPointer(rebasing: rest[sent.room...])
    guard !rest.isEmpty else { return }
    guard let current = try? RecordView(checkingLayout: rest) else { return nil }
    self.current = current
  }

  /// Its first 32 bytes.
  package var head: [UInt8] {
    var bytes = [UInt8](repeating: 0, count: JobPage.headCount)
    bytes.withUnsafeMutableBytes { room in
      let base = room.baseAddress!
      FrameRevision.write(ticket ?? FrameRevision.absent, to: base)
      base.storeBytes(of: time.littleEndian, toByteOffset: 16, as: UInt32.self)
      base.storeBytes(of: waiting.littleEndian, toByteOffset: 20, as: UInt32.self)
      let range = UInt32(partitions.lowerBound) | UInt32(partitions.upperBound) << 16
      base.storeBytes(of: range.littleEndian, toByteOffset: 24, as: UInt32.self)
      base.storeBytes(of: UInt32(removes ? 1 : 0).littleEndian, toByteOffset: 28, as: UInt32.self)
    }
    return bytes
  }
}

/// What a worker makes of a job: the value of `finishJob`. Little-endian.
///
/// ```
///  0  u16  status for the sender: 200 to 204, an error from 400 on, or 0 to give the job back
///  2  u8   what becomes of the key: see `JobChange`
///  3  u8   0
///  4  u32  0
///  8       the record of the reply: content type and value, without a key. Of an error, the value says why
///          behind it, padded to a multiple of 8, the record of the key's new value, if it gets one. Its expiry counts
///          from now
/// ```
package struct JobAnswer {
  /// What the sender is told; 0 if the job is given back.
  package let status: UInt16
  /// What becomes of the key.
  package let change: JobChange
  /// The reply, and the key's new value. They lie in the bytes that the answer was read from.
  package let reply: RecordView
  package let value: RecordView?

  /// Bytes before the records.
  package static var headCount: Int { 8 }

  /// Reads what `bytes(…)` makes; nil for anything else.
  package init?(_ bytes: UnsafeRawBufferPointer) {
    guard bytes.count > JobAnswer.headCount, let base = bytes.baseAddress,
      let change = JobChange(rawValue: base.load(fromByteOffset: 2, as: UInt8.self))
    else { return nil }
    status = UInt16(littleEndian: base.loadUnaligned(as: UInt16.self))
    self.change = change
    guard JobAnswer.isPermitted(status), status < 400 || change == .none else { return nil }
    var rest = UnsafeRawBufferPointer(rebasing: bytes[JobAnswer.headCount...])
    guard let reply = try? RecordView(checking: rest), reply.isPut, reply.room <= rest.count else { return nil }
    self.reply = reply
    rest = UnsafeRawBufferPointer(rebasing: rest[reply.room...])
    guard change == .value else {
      value = nil
      return
    }
    guard let value = try? RecordView(checkingLayout: rest), value.isPut else { return nil }
    self.value = value
  }

  /// Whether a worker may answer with this status.
  package static func isPermitted(_ status: UInt16) -> Bool {
    isUnambiguous(status) || status >= 400 && HTTPStatus(rawValue: status) != nil
  }

  /// Is added to a worker's status that would otherwise be taken for a node's, and make clients retry.
  @inlinable package static var ownStatusOffset: UInt16 { 1000 }

  /// The status of the sender's result.
  package var senderStatus: UInt16 { Self.isUnambiguous(status) ? status : status + Self.ownStatusOffset }

  private static func isUnambiguous(_ status: UInt16) -> Bool {
    switch status {
    case 0, 200, 201, 202, 204: true
    case 400, 401, 403, 404, 406, 409, 410, 412, 413, 415, 422, 428, 500, 501, 502: true
    default: false
    }
  }

  /// An answer as a worker sends it.
  package static func bytes(
    status: UInt16, reply: UnsafeRawBufferPointer, _ replyType: RecordContentType, change: JobChange,
    value: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0),
    _ valueType: RecordContentType = RecordContentType(), timeToLive: UInt64 = 0
  ) -> [UInt8] {
    var bytes: [UInt8] = [UInt8(truncatingIfNeeded: status), UInt8(status >> 8), change.rawValue, 0, 0, 0, 0, 0]
    RecordHead.append(value: reply, replyType, to: &bytes)
    if change == .value { RecordHead.append(value: value, valueType, expiry: timeToLive, to: &bytes) }
    return bytes
  }
}

/// What becomes of a job's key. The numbers are on the wire and never change.
package enum JobChange: UInt8, Sendable {
  /// It stays as it is.
  case none = 0
  /// It gets a value.
  case value = 1
  /// It is removed.
  case removal = 2
}

extension RecordHead {
  /// Appends a whole record that is in no log, with its checksum and padding.
  ///
  /// - Parameter name: in the place of the map's name, at most 255 bytes.
  package static func append(
    name: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0),
    key: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0), value: UnsafeRawBufferPointer,
    _ contentType: RecordContentType, expiry: UInt64 = 0, to bytes: inout [UInt8]
  ) {
    let head = RecordHead(
      kind: .put, epoch: Epoch(0), offset: Offset(0), time: 0, expiry: expiry, contentType: contentType)
    let valueStart = head.prefixCount + name.count + key.count
    let start = bytes.count
    bytes.append(contentsOf: repeatElement(0, count: RecordLayout.padded(valueStart + value.count)))
    bytes.withUnsafeMutableBytes { room in
      let base = room.baseAddress! + start
      head.write(to: base, length: valueStart + value.count, mapCount: name.count, keyCount: key.count)
      var at = base + head.prefixCount
      for part in [name, key, value] {
        if let source = part.baseAddress { at.copyMemory(from: source, byteCount: part.count) }
        at += part.count
      }
      RecordLayout.seal(base, valueStart: valueStart, valueHash: xxh3(value.baseAddress, count: value.count, seed: 0))
    }
  }
}
