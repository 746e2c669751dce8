import ServerWire
import Wire

/// A value in three parts, of which the outer two belong to another value.
struct SplicedValue {
  fileprivate let prefix: UnsafeRawBufferPointer
  private let inserted: UnsafeRawBufferPointer
  private let suffix: UnsafeRawBufferPointer

  init(_ delta: Delta, of base: UnsafeRawBufferPointer, _ inserted: UnsafeRawBufferPointer) {
    prefix = UnsafeRawBufferPointer(rebasing: base[..<delta.prefix])
    self.inserted = inserted
    suffix = UnsafeRawBufferPointer(rebasing: base[(base.count - delta.suffix)...])
  }

  /// XXH3 of the whole value.
  var hash: UInt64 {
    if inserted.isEmpty, suffix.isEmpty { return xxh3(prefix.baseAddress, count: prefix.count, seed: 0) }
    let stream: HashStream = HashStream()
    forEachPart { stream.update($0, count: $1) }
    return stream.finish()
  }

  @inline(__always)
  fileprivate func forEachPart(_ body: (UnsafeRawPointer, Int) -> Void) {
    if !prefix.isEmpty { body(prefix.baseAddress!, prefix.count) }
    if !inserted.isEmpty { body(inserted.baseAddress!, inserted.count) }
    if !suffix.isEmpty { body(suffix.baseAddress!, suffix.count) }
  }
}

extension Store {
  /// The record that an uncommitted one has replaced.
  func replaced(by new: RecordView, in id: PartitionID) -> RecordView? {
    let p: UnsafeMutablePointer<Partition> = partition(id)
    guard new.offset.rawValue > p.pointee.committed else { return nil }
    let victim: Victim = p.pointee.victims[new.offset.rawValue]
    return victim == .none ? nil : record(victim.position)
  }

  /// As `append(_:to:time:)`, for a put of which `start` has the part before the value. The base may be in this log.
  mutating func append(_ start: RecordView, value: SplicedValue, to id: PartitionID, time: UInt64) throws(StoreError) {
    let (p, key): (UnsafeMutablePointer<Partition>, KeyRef) = (partition(id), KeyRef(start, hash: start.hash))
    precondition(start.offset.rawValue >= p.pointee.nextOffset, "a delta is behind its log")
    var held: HeldSegments = HeldSegments()
    defer { if !held.isEmpty { release(held) } }
    if remaining(p) < start.room || p.pointee.table.mayBeFull || start.hasExpiry && p.pointee.heap.isFull {
      held = try prepare(
        p, key, room: start.room, expires: start.hasExpiry, time: time, holding: (value.prefix.baseAddress, nil, nil),
        for: .copy)
    }
    let probe: KeyTable.Probe = try locate(p, key, isAccepted: true)
    skip(p, to: start.offset.rawValue)
    let target: UnsafeMutableRawPointer = p.pointee.cursor!
    target.storeBytes(of: 0, toByteOffset: start.room - 8, as: UInt64.self)
    target.copyMemory(from: start.base, byteCount: start.valueStart)
    var end: UnsafeMutableRawPointer = target + start.valueStart
    value.forEachPart { bytes, count in
      end.copyMemory(from: bytes, byteCount: count)
      end += count
    }
    p.pointee.cursor = target + start.room
    _ = publish(p, probe, key, RecordView(target), room: start.room, expiry: start.expiry, time: time)
    if key.mapCount == 1 { noteSettings(key) }
  }
}
