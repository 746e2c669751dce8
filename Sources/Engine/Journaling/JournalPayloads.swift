import Basics
import ServerWire
import Topology
import Wire

/// The payload of a `history` entry: u64 the first removal that is kept, and u32 epoch, u64 first offset each.
struct LogHistory {
  let epochs: EpochHistory
  let removalsKept: Offset

  init(_ epochs: EpochHistory, _ removalsKept: Offset) { (self.epochs, self.removalsKept) = (epochs, removalsKept) }

  init?(_ payload: UnsafeRawBufferPointer) {
    var reader = BeaconReader(payload)
    var entries: [EpochHistory.Entry] = []
    guard let kept = try? reader.u64(), 1..<1 << 48 ~= kept else { return nil }
    while let epoch = try? reader.u32(), let first = try? reader.u64() {
      entries.append(EpochHistory.Entry(epoch: Epoch(epoch), first: Offset(first)))
    }
    guard let epochs = EpochHistory(entries) else { return nil }
    self.init(epochs, Offset(kept))
  }

  var bytes: [UInt8] {
    var writer = BeaconWriter()
    writer.u64(removalsKept.rawValue)
    for entry in epochs.entries {
      writer.u32(entry.epoch.rawValue)
      writer.u64(entry.first.rawValue)
    }
    return writer.bytes
  }
}

/// The result of a write with an idempotency key, as it is laid out in a `results` entry. Its key and value follow.
struct JournaledResult: BitwiseCopyable {
  private let fingerprint: UInt64
  private let expiry: UInt64
  private let offset: UInt64
  private let epoch: UInt32
  private let valueCount: UInt32
  private let keyCount: UInt16
  private let status: UInt16
  private let form: UInt8
  private let contentType: UInt8
  private let hasRevision: UInt8

  static func append(_ saved: ResultWindow.Entry, to bytes: inout [UInt8]) {
    let result = saved.result
    let head = JournaledResult(
      fingerprint: saved.fingerprint.value, expiry: saved.end, offset: saved.basis.offset.rawValue,
      epoch: saved.basis.epoch.rawValue, valueCount: UInt32(result.value.count), keyCount: UInt16(saved.key.count),
      status: result.status.rawValue, form: result.form.flags, contentType: result.contentType.code,
      hasRevision: result.hasRevision ? 1 : 0)
    withUnsafeBytes(of: head) { bytes.append(contentsOf: $0) }
    bytes.append(contentsOf: saved.key)
    if !result.value.isEmpty { bytes.append(contentsOf: result.value) }
  }

  /// Remembers the results of an entry that have not expired.
  static func load(
    _ payload: UnsafeRawBufferPointer, of id: PartitionID, into results: inout Dedup, _ shard: borrowing Shard
  ) {
    var reader = BeaconReader(payload)
    let window = UInt64(shard.limits.idempotencyWindow)
    while let head = (try? reader.take(MemoryLayout<Self>.size))?.loadUnaligned(as: Self.self),
      let key = try? reader.take(Int(head.keyCount)), let value = try? reader.take(Int(head.valueCount))
    {
      guard head.expiry > shard.wall, !key.isEmpty else { continue }
      let basis = Revision(partition: id, epoch: Epoch(head.epoch), offset: Offset(head.offset))
      var result = OperationResult(status: Status(rawValue: head.status))
      if result.status.isError { result.problem = Problem(result.status) }
      if head.hasRevision != 0 { (result.hasRevision, result.revision) = (true, basis) }
      (result.value, result.form) = (value, OperationResult.Form(rawValue: head.form) ?? .value)
      if head.contentType != RecordLayout.literalContentType { result.contentType = .init(code: head.contentType) }
      results.remember(
        key, id, Fingerprint(told: head.fingerprint), result, basis: basis,
        now: min(shard.wall, head.expiry - min(head.expiry, window)), limits: shard.limits)
    }
  }
}
