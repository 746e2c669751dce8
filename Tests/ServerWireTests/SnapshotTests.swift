import Testing

@testable import ServerWire
@testable import Wire
@testable import WireTestSupport

/// Snapshots: their bytes, as Wire.docc's article shows them, and what becomes of damaged ones.
@Suite struct SnapshotTests {
  /// A record of a key in revision 1-42.
  private static func record(
    _ map: String, _ key: [UInt8], _ value: [UInt8], expiry: UInt64 = 0, type: UInt8 = 0, kind: RecordKind = .put
  ) -> [UInt8] {
    let head = RecordHead(
      kind: kind, epoch: Epoch(1), offset: Offset(42), time: 0x0191_8000_0001, expiry: expiry,
      contentType: RecordContentType(code: type))
    let start = head.prefixCount + map.utf8.count + key.count
    var bytes = [UInt8](repeating: 0, count: head.prefixCount) + map.utf8 + key + value
    let count = bytes.count
    bytes.withUnsafeMutableBytes { bytes in
      let base = bytes.baseAddress!
      head.write(to: base, length: count, mapCount: map.utf8.count, keyCount: key.count)
      RecordLayout.seal(base, valueStart: start, value: base + start, valueCount: value.count)
    }
    return bytes + [UInt8](repeating: 0, count: RecordLayout.padded(count) - count)
  }

  private static func message(_ log: String, _ position: UInt8, _ value: String) -> [UInt8] {
    record(log, [position, 0, 0, 0, 0, 0, 0, 0], Array(value.utf8), kind: .message)
  }

  private static let messages = message("orders", 19, "one") + message("orders", 20, "two")

  /// One of each kind of block.
  private static func sample() -> [UInt8] {
    var bytes: [UInt8] = []
    var writer = SnapshotWriter(time: 0x0191_8000_0000, to: &bytes)
    writer.append(map: Array("m".utf8), settings: Array(#"{"ttl":"1h"}"#.utf8), to: &bytes)
    let records =
      record("", Array("key".utf8), Array("value".utf8))
      + record("m", Array("key".utf8), Array("{}".utf8), expiry: 0x0191_8000_1001, type: ContentType.json)
    records.withUnsafeBytes { writer.append(records: $0, count: 2, to: &bytes) }
    let long = Array("long value".utf8)
    let head = RecordHead(kind: .put, epoch: Epoch(1), offset: Offset(43), time: 0x0191_8000_0002)
    bytes += long.withUnsafeBytes { value in
      Array("k".utf8).withUnsafeBytes { key in
        writer.begin(record: head, map: UnsafeRawBufferPointer(start: nil, count: 0), key: key, value: value)
      }
    }
    bytes += long
    while bytes.count % 8 != 0 { bytes.append(0) }
    var piece = LogPiece(name: Array("orders".utf8))
    piece.position = 17
    piece.limits = (1000, 0, 0)
    piece.count = 2
    piece.records = messages
    writer.append(log: piece, to: &bytes)
    let changes = record("\u{4}b", [120], [49]) + record("\u{4}b", [121], [], kind: .expire)
    changes.withUnsafeBytes { writer.append(changes: $0, count: 2, to: &bytes) }
    writer.end(to: &bytes)
    return bytes
  }

  private func read(_ bytes: [UInt8]) throws(SnapshotError) -> (records: UInt64, messages: UInt64) {
    let copy = UnsafeMutableRawBufferPointer.allocate(byteCount: bytes.count, alignment: 1)
    defer { copy.deallocate() }
    copy.copyBytes(from: bytes)
    var reader = try SnapshotReader(UnsafeRawBufferPointer(copy))
    while try reader.next() != nil {}
    return (reader.records, reader.messages)
  }

  @Test("a snapshot is these bytes")
  func golden() throws {
    let article = try FrameDocument.read("Snapshots", fence: "snapshot")
    #expect(FrameSample.hex(SnapshotTests.sample()) == article.examples["of every kind"])
  }

  @Test("every block is read back")
  func blocks() throws {
    try SnapshotTests.sample().withUnsafeBytes { bytes in
      let blocks = try SnapshotReader.blocks(bytes)
      #expect(blocks.count == 5)
      guard case .map(let name, let settings) = blocks[0], case .records(var records) = blocks[1],
        case .records(var long) = blocks[2], case .log(let piece) = blocks[3], case .records(var changed) = blocks[4]
      else {
        Issue.record("the blocks are others")
        return
      }
      #expect(name.elementsEqual("m".utf8) && settings.elementsEqual(#"{"ttl":"1h"}"#.utf8))
      let (first, second, third) = (records.next(), records.next(), records.next())
      #expect(first?.value.elementsEqual("value".utf8) == true)
      #expect(second?.expiry == 0x0191_8000_1001 && second?.contentTypeCode == ContentType.json)
      #expect(third == nil)
      #expect(changed.next()?.key.elementsEqual("x".utf8) == true && changed.next() == nil)
      let value = long.next()?.value
      #expect(value?.elementsEqual("long value".utf8) == true)
      #expect(piece.name == Array("orders".utf8) && piece.position == 17 && piece.limits.messages == 1000)
      #expect(piece.count == 2 && piece.records == SnapshotTests.messages)
    }
  }

  @Test("a snapshot that is cut off anywhere is incomplete")
  func truncated() {
    let bytes = SnapshotTests.sample()
    #expect(throws: SnapshotError.empty) { _ = try read([]) }
    for count in 1..<bytes.count {
      #expect(throws: SnapshotError.truncated, "after \(count) bytes") { _ = try read(Array(bytes[..<count])) }
    }
    #expect(throws: SnapshotError.self) { _ = try read(bytes + [0]) }
  }

  @Test("every changed bit is found")
  func damaged() throws {
    let bytes = SnapshotTests.sample()
    #expect(try read(bytes) == (5, 2))
    for bit in 0..<8 * bytes.count {
      var changed = bytes
      changed[bit / 8] ^= 1 << UInt8(bit % 8)
      #expect(throws: SnapshotError.self, "bit \(bit)") { _ = try read(changed) }
    }
  }

  @Test("blocks that are missing, repeated or exchanged are found")
  func order() throws {
    let bytes = SnapshotTests.sample()
    var starts = [SnapshotLayout.headCount]
    while let last = starts.last, last < bytes.count {
      starts.append(last + Int(bytes[last]) + 256 * Int(bytes[last + 1]))
    }
    let blocks = zip(starts, starts.dropFirst()).map { Array(bytes[$0..<$1]) }
    let head = Array(bytes[..<SnapshotLayout.headCount])
    #expect(head + blocks.joined() == bytes)
    for index in blocks.indices {
      var (less, more, other) = (blocks, blocks, blocks)
      less.remove(at: index)
      more.insert(blocks[index], at: index)
      other.swapAt(index, (index + 1) % blocks.count)
      for changed in [less, more, other] {
        #expect(throws: SnapshotError.self) { _ = try read(head + changed.joined()) }
      }
    }
  }

  @Test("what was saved as a text, another file and a later version are told apart")
  func foreign() {
    let bytes = SnapshotTests.sample()
    let windows = bytes.flatMap { $0 == 10 ? [13, 10] : [$0] }
    let unicode = Array(String(decoding: bytes, as: UTF8.self).utf8)
    for altered in [windows, unicode, bytes.filter { $0 != 13 }] {
      #expect(throws: SnapshotError.damaged(0)) { _ = try read(altered) }
    }
    #expect(throws: SnapshotError.foreign) { _ = try read(Array("{\"keys\":[]}\n and more than a head of text".utf8)) }
    var later = bytes
    later[8] = 3
    later.withUnsafeMutableBytes { bytes in
      let checksum = xxh3(bytes.baseAddress!, count: 24, seed: 0)
      bytes.storeBytes(of: checksum.littleEndian, toByteOffset: 24, as: UInt64.self)
    }
    #expect(throws: SnapshotError.version(3)) { _ = try read(later) }
  }

  @Test("random snapshots are read back", arguments: 0..<20 as Range<UInt64>)
  func random(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    var bytes: [UInt8] = []
    var writer = SnapshotWriter(time: random.next() >> 16, to: &bytes)
    var written: [[UInt8]] = []
    for _ in 0..<Int.random(in: 0..<20, using: &random) {
      var payload: [UInt8] = []
      let count = Int.random(in: 1..<9, using: &random)
      for _ in 0..<count {
        let value = (0..<Int.random(in: 0..<300, using: &random)).map { _ in UInt8.random(in: 0...255, using: &random) }
        let expiry = Bool.random(using: &random) ? random.next() | 1 : 0
        let record = SnapshotTests.record("m", Array("k\(written.count)".utf8), value, expiry: expiry)
        payload += record
        written.append(record)
      }
      payload.withUnsafeBytes { writer.append(records: $0, count: count, to: &bytes) }
    }
    writer.end(to: &bytes)
    var found: [[UInt8]] = []
    try bytes.withUnsafeBytes { bytes in
      for case .records(var records) in try SnapshotReader.blocks(bytes) {
        while let record = records.next() {
          found.append([UInt8](UnsafeRawBufferPointer(start: record.base, count: record.room)))
        }
      }
    }
    #expect(found == written)
  }

  @Test(
    "what changed while a snapshot was made counts, and not what was there before", arguments: 0..<40 as Range<UInt64>)
  func changes(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    var bytes: [UInt8] = []
    var writer = SnapshotWriter(time: 1, to: &bytes)
    var (starts, places): ([Int], [UInt8: Int]) = ([], [:])
    var expected: [UInt8: [UInt8]] = [:]
    for round in 0..<UInt8(40) {
      starts.append(writer.bytes)
      let keys = (0..<Int.random(in: 0..<4, using: &random)).map { _ in UInt8.random(in: 1..<20, using: &random) }
      let isChange = keys.contains { expected[$0] != nil } || Set(keys).count < keys.count || round % 8 == 0
      let void = isChange && Bool.random(using: &random) ? starts.randomElement(using: &random)! : nil
      if let void {
        for (key, place) in places where place >= void { expected[key] = nil }
      }
      var payload: [UInt8] = []
      for key in keys {
        let isRemoved = isChange && Bool.random(using: &random)
        payload += SnapshotTests.record("m", [key], isRemoved ? [] : [round], kind: isRemoved ? .expire : .put)
        expected[key] = isRemoved ? nil : [round]
        places[key] = starts.last
      }
      payload.withUnsafeBytes {
        if isChange {
          writer.append(changes: $0, count: keys.count, voidFrom: void, to: &bytes)
        } else {
          writer.append(records: $0, count: keys.count, to: &bytes)
        }
      }
    }
    writer.end(to: &bytes)
    var found: [UInt8: [UInt8]] = [:]
    try bytes.withUnsafeBytes { bytes in
      for case .records(var records) in try SnapshotReader.blocks(bytes) {
        while let record = records.next() {
          #expect(found.updateValue([UInt8](record.value), forKey: record.key[0]) == nil, "a key counts twice")
        }
      }
    }
    #expect(found == expected)
  }

  @Test("a record whose content type isn't one is refused")
  func types() {
    for type in [UInt8(0xC8), 254] {
      var bytes: [UInt8] = []
      var writer = SnapshotWriter(time: 1, to: &bytes)
      let record = SnapshotTests.record("", [1], [2], type: type)
      record.withUnsafeBytes { writer.append(records: $0, count: 1, to: &bytes) }
      writer.end(to: &bytes)
      #expect(throws: SnapshotError.damaged(32)) { _ = try read(bytes) }
    }
  }
}
