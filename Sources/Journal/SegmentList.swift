import ServerWire
import Topology
import Wire

/// A position in the journal.
struct JournalPosition: Comparable {
  let segment: UInt32
  var offset: Int

  static func < (a: Self, b: Self) -> Bool { (a.segment, a.offset) < (b.segment, b.offset) }
}

/// One of the journal's files, `journal-NUMBER-SALT`.
struct JournalSegment: Equatable {
  let number: UInt32
  let salt: UInt64
  /// Its synced bytes. While it is open, only its `lengthHint` records them.
  var length = 0
  var isOpen = true
  var isDamaged = false

  var name: String { "\(SegmentList.name)-\(number)-\(String(salt, radix: 16))" }

  /// The seed of the checksum of the header at an offset.
  func seed(at offset: Int) -> UInt64 { salt &+ UInt64(offset) }
}

extension JournalSegment {
  init?(name: String) {
    let parts = name.split(separator: "-")
    guard parts.count == 3, let number = UInt32(parts[1]), let salt = UInt64(parts[2], radix: 16) else { return nil }
    self.init(number: number, salt: salt)
    guard self.name == name else { return nil }
  }

  /// The contents of the file `durable`: the length, and a checksum that holds only for this segment.
  var lengthHint: [UInt8] {
    var writer: BeaconWriter = BeaconWriter()
    writer.u32(UInt32(length))
    writer.u32(number)
    writer.u64(writer.bytes.withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: salt) })
    return writer.bytes
  }

  /// Takes the length from a hint, unless that is damaged or belongs to another segment.
  mutating func adopt(lengthHint hint: [UInt8]) {
    var hinted: JournalSegment = self
    hinted.length = hint.prefix(4).reversed().reduce(0) { $0 << 8 | Int($1) }
    if isOpen, hinted.lengthHint == hint { self = hinted }
  }
}

/// The file `journal`. It lists the segments, so that one that is missing or truncated is noticed.
struct SegmentList: Equatable {
  static var name: String { "journal" }
  /// "kvdjrnl" and the format's version.
  private static var magic: UInt64 { 0x016C_6E72_6A64_766B }
  private static var obsoleteLength: UInt32 { .max - 1 }

  /// See `Member.journal`.
  var id: NodeID
  /// A lower bound of `JournalContents.rank`.
  var rank = SnapshotRank.none
  var isSealed = false
  /// Keeps `isSealed` out of the file; see `InheritedCopies`.
  var withholdsSeal: Bool = false
  /// The segments below this number may have data that the cluster has lost.
  var keptBelow: UInt32 = 0
  var segments: [JournalSegment] = []
  /// Segments that are no longer needed, and whose files may still exist.
  var obsolete: [JournalSegment] = []

  var bytes: [UInt8] {
    var writer = BeaconWriter()
    writer.u64(Self.magic)
    writer.id(id)
    writer.u32(rank.generation)
    writer.u64(rank.time)
    writer.u8((isSealed && !withholdsSeal ? 1 : 0) | (keptBelow > 0 ? 2 : 0))
    if keptBelow > 0 { writer.u32(keptBelow) }
    for (index, segment) in (segments + obsolete).enumerated() {
      writer.u32(segment.number)
      writer.u64(segment.salt)
      writer.u32(index >= segments.count ? Self.obsoleteLength : segment.isOpen ? .max : UInt32(segment.length))
    }
    writer.u64(writer.bytes.withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) })
    return writer.bytes
  }
}

extension SegmentList {
  /// Nil if the bytes are damaged.
  init?(_ bytes: [UInt8]) {
    let list = try? decode(bytes.dropFirst(8).dropLast(8).map { $0 }) { (reader) throws(BeaconError) in
      var list = SegmentList(id: try reader.id())
      list.rank = SnapshotRank(generation: try reader.u32(), time: try reader.u64())
      let flags: UInt8 = try reader.u8()
      list.isSealed = flags & 1 != 0
      if flags & 2 != 0 { list.keptBelow = try reader.u32() }
      while reader.remaining > 0 {
        var segment = JournalSegment(number: try reader.u32(), salt: try reader.u64())
        let length = try reader.u32()
        if length != .max { (segment.length, segment.isOpen) = (Int(length), false) }
        if length == Self.obsoleteLength { list.obsolete.append(segment) } else { list.segments.append(segment) }
      }
      return list
    }
    guard let list, list.bytes == bytes else { return nil }
    self = list
  }
}
