import ServerWire
import Wire

/// A value that consists of parts of another value, and of new bytes.
struct SplicedValue {
  private let delta: Delta
  fileprivate let base: UnsafeRawBufferPointer
  private let inserted: UnsafeRawBufferPointer

  init(_ delta: Delta, of base: UnsafeRawBufferPointer, _ inserted: UnsafeRawBufferPointer) {
    (self.delta, self.base, self.inserted) = (delta, base, inserted)
  }

  private var count: Int { delta.unchangedCount + inserted.count }

  /// XXH3 of the whole value.
  var hash: UInt64 {
    if count == delta.prefix { return xxh3(base.baseAddress, count: delta.prefix, seed: 0) }
    let stream: HashStream = HashStream()
    forEachPart { stream.update($0, count: $1) }
    return stream.finish()
  }

  @inline(__always)
  func forEachPart(_ body: (UnsafeRawPointer, Int) -> Void) {
    func visit(_ bytes: UnsafeRawBufferPointer, _ start: Int, _ count: Int) {
      if count > 0 { body(bytes.baseAddress! + start, count) }
    }
    var taken: Int = 0
    visit(base, 0, delta.prefix)
    delta.forEachChange(valueCount: count) { change, run in
      visit(inserted, taken, change.count)
      taken += change.count
      if let run { visit(base, run.source, run.count) }
    }
    visit(base, base.count - delta.suffix, delta.suffix)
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
        p, key, room: start.room, expires: start.hasExpiry, time: time, holding: (value.base.baseAddress, nil, nil),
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
