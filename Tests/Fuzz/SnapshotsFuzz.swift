import Wire

@testable import ServerWire

/// Snapshots from bytes of any content: as they come, and with right checksums, so that what lies behind is reached.
/// Whatever is shown lies inside the snapshot, and a piece of a log is written again as the same bytes.
@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzSnapshots(_ bytes: UnsafePointer<UInt8>, _ count: Int) -> CInt {
  let input = [UInt8](UnsafeBufferPointer(start: bytes, count: count))
  read(input)
  read(sealed(input))
  input.withUnsafeBytes { input in
    if let piece = LogPiece(input) {
      precondition(piece.bytes.count == input.count, "a piece of a log is written as another")
    }
  }
  return 0
}

private func read(_ input: [UInt8]) {
  // Exactly these bytes, so that the sanitizer sees a step beyond them.
  let copy = UnsafeMutableRawBufferPointer.allocate(byteCount: input.count, alignment: 1)
  defer { copy.deallocate() }
  copy.copyBytes(from: input)
  let snapshot = UnsafeRawBufferPointer(copy)
  guard var reader = try? SnapshotReader(snapshot) else { return }
  while let block = try? reader.next() { look(block, input.count) }
  for block in (try? SnapshotReader.blocks(snapshot)) ?? [] { look(block, input.count) }
}

/// Checks a block of a snapshot that has `count` bytes.
private func look(_ block: SnapshotBlock, _ count: Int) {
  switch block {
  case .map(let name, let settings): precondition(name.count + settings.count <= count)
  case .records(var records):
    while let record = records.next() {
      precondition(record.isPut && record.isIntact && record.room <= count, "a record isn't one")
    }
  case .log(let piece): precondition(piece.records.count <= count)
  case .results(let partition, let bytes): precondition(partition.rawValue < partitionCount && bytes.count <= count)
  }
}

/// A snapshot whose blocks are made of the input: a byte for the kind, one for the length in units of eight bytes.
private func sealed(_ input: [UInt8]) -> [UInt8] {
  var bytes: [UInt8] = []
  var writer = SnapshotWriter(time: 1, to: &bytes)
  var rest = input[...]
  while rest.count >= 2 {
    let kinds: [SnapshotLayout.Kind] = [.map, .records, .longRecord, .log, .changes]
    let kind = kinds[Int(rest.removeFirst()) % kinds.count]
    let count = min(8 * Int(rest.removeFirst()), rest.count & ~7)
    let start = bytes.count
    bytes += [UInt8](repeating: 0, count: SnapshotLayout.blockHeadCount) + rest.prefix(count)
    rest = rest.dropFirst(count)
    let length = bytes.count - start
    bytes.withUnsafeMutableBytes { writer.seal($0.baseAddress! + start, length: length, kind, records: 0) }
  }
  writer.end(to: &bytes)
  return bytes
}
