import Wire

/// Makes the bytes of a snapshot, block by block.
package struct SnapshotWriter: Sendable {
  /// The checksum that the next one goes on from.
  private var last: UInt64
  /// Records of keys and messages so far.
  package private(set) var records: UInt64 = 0
  package private(set) var messages: UInt64 = 0
  /// Bytes so far.
  package private(set) var bytes = SnapshotLayout.headCount

  /// Begins a snapshot.
  ///
  /// - Parameter time: milliseconds since 1970.
  package init(time: UInt64, to target: inout [UInt8]) { self.init(SnapshotOrigin(time: time), to: &target) }

  /// Begins a snapshot, in the oldest format that can express its origin.
  package init(_ origin: SnapshotOrigin, to target: inout [UInt8]) {
    var head: [UInt8] = []
    let version: UInt64 = origin.fitsFirstFormat ? 1 : 2
    for word in [SnapshotLayout.magic, version, origin.time] { SnapshotWriter.add(word, to: &head) }
    last = head.withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) }
    SnapshotWriter.add(last, to: &head)
    target += head
    guard version > 1 else { return }
    var payload: [UInt8] = []
    for word in [origin.machineTime, origin.flags] { SnapshotWriter.add(word, to: &payload) }
    append(.origin, payload, records: 0, to: &target)
  }

  /// Completes a block that lies behind room for its head.
  ///
  /// - Parameters:
  ///   - length: bytes of the block, its head and a long value included; a multiple of 8.
  ///   - covered: those that the checksum covers, from the block's start; nil for all.
  ///   - count: records that it has.
  package mutating func seal(
    _ base: UnsafeMutableRawPointer, length: Int, _ kind: SnapshotLayout.Kind, covered: Int? = nil, records count: Int
  ) {
    let first = UInt64(UInt32(length)) | UInt64(kind.rawValue) << 32
    base.storeBytes(of: first.littleEndian, as: UInt64.self)
    let start = SnapshotLayout.blockHeadCount
    last = xxh3(base + start, count: (covered ?? length) - start, seed: first ^ last)
    base.storeBytes(of: last.littleEndian, toByteOffset: 8, as: UInt64.self)
    bytes += length
    if kind == .log { messages += UInt64(count) } else { records += UInt64(count) }
  }

  /// Adds a block of records that lie one behind the other, each padded.
  package mutating func append(records payload: UnsafeRawBufferPointer, count: Int, to target: inout [UInt8]) {
    append(.records, payload, records: count, to: &target)
  }

  /// Adds a block of such records that lie anywhere.
  package mutating func append(records: ArraySlice<RecordView>, to target: inout [UInt8]) {
    append(.records, records: records.count, to: &target) { target in
      for record in records { target += UnsafeRawBufferPointer(start: record.base, count: record.room) }
    }
  }

  /// Adds a block of records that hold the results of a partition's writes.
  package mutating func append(
    results payload: UnsafeRawBufferPointer, of partition: PartitionID, to target: inout [UInt8]
  ) {
    append(.results, records: 0, to: &target) { target in
      SnapshotWriter.add(UInt64(partition.rawValue), to: &target)
      target += payload
    }
  }

  /// Adds a block that says anew what keys have, or that they have nothing: a record of another kind than `put`.
  ///
  /// - Parameter start: where in the snapshot a block began from which on no record counts that was written so far; nil
  ///   if only earlier records of these keys don't count.
  package mutating func append(
    changes payload: UnsafeRawBufferPointer, count: Int, voidFrom start: Int? = nil, to target: inout [UInt8]
  ) {
    var bytes: [UInt8] = []
    SnapshotWriter.add(UInt64(start ?? 0), to: &bytes)
    append(.changes, bytes + payload, records: count, to: &target)
  }

  /// Begins a block of one record whose long value isn't copied: what is answered precedes the value, and zeros up to a
  /// multiple of 8 follow it.
  package mutating func begin(
    record head: RecordHead, map: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer
  ) -> [UInt8] {
    let start = SnapshotLayout.blockHeadCount
    let names = head.prefixCount
    let valueStart = names + map.count + key.count
    var bytes = [UInt8](repeating: 0, count: start + names) + map + key
    bytes.withUnsafeMutableBytes { bytes in
      let record = bytes.baseAddress! + start
      head.write(to: record, length: valueStart + value.count, mapCount: map.count, keyCount: key.count)
      RecordLayout.seal(record, valueStart: valueStart, value: value.baseAddress, valueCount: value.count)
      let length = RecordLayout.padded(bytes.count + value.count)
      seal(bytes.baseAddress!, length: length, .longRecord, covered: bytes.count, records: 1)
    }
    return bytes
  }

  /// Adds a map's settings as `PUT /v1/maps/{map}` takes them.
  package mutating func append(map name: [UInt8], settings: [UInt8], to target: inout [UInt8]) {
    var payload: [UInt8] = []
    SnapshotWriter.add(UInt64(name.count) | UInt64(settings.count) << 32, to: &payload)
    append(.map, payload + name + settings, records: 0, to: &target)
  }

  /// Adds a piece of a log.
  package mutating func append(log piece: LogPiece, to target: inout [UInt8]) {
    append(.log, piece.bytes, records: piece.count, to: &target)
  }

  /// Ends the snapshot.
  package mutating func end(to target: inout [UInt8]) {
    var payload: [UInt8] = []
    for number in [records, messages, UInt64(bytes)] { SnapshotWriter.add(number, to: &payload) }
    append(.end, payload, records: 0, to: &target)
  }

  private mutating func append(
    _ kind: SnapshotLayout.Kind, _ payload: some Collection<UInt8>, records: Int, to target: inout [UInt8]
  ) {
    append(kind, records: records, to: &target) { $0 += payload }
  }

  private mutating func append(
    _ kind: SnapshotLayout.Kind, records: Int, to target: inout [UInt8], payload: (inout [UInt8]) -> Void
  ) {
    let start = target.count
    target += [UInt8](repeating: 0, count: SnapshotLayout.blockHeadCount)
    payload(&target)
    while (target.count - start) % RecordLayout.alignment != 0 { target.append(0) }
    let length = target.count - start
    target.withUnsafeMutableBytes { seal($0.baseAddress! + start, length: length, kind, records: records) }
  }

  private static func add(_ number: UInt64, to bytes: inout [UInt8]) {
    withUnsafeBytes(of: number.littleEndian) { bytes += $0 }
  }
}
