import Wire

/// The layout of a snapshot: a head, blocks, and a last block that says how many records there were. Little-endian; the
/// article "Snapshots" tells it byte by byte.
///
/// ```
/// head:   0  u64  magic, see below
///         8  u32  version of the format
///        12  u32  0
///        16  u64  when the snapshot began, in milliseconds since 1970
///        24  u64  XXH3 of the bytes before
/// block:  0  u32  length, this head included; a multiple of 8
///         4  u32  kind
///         8  u64  XXH3 of what follows, seeded with the first eight bytes XOR the checksum before
///        16       what the kind says
/// ```
package enum SnapshotLayout {
  /// What every snapshot begins with: a byte that no text has, "kvd", and line ends of both kinds, so that whoever
  /// changes those in a file is found at its first bytes.
  package static var magic: UInt64 { 0x0A1A_0A0D_6476_6B89 }
  /// The newest version. A new kind of block takes a new one.
  package static var version: UInt32 { 2 }
  /// Bytes of the head of a snapshot, in all versions.
  package static var headCount: Int { 32 }
  /// Bytes of the head of a block.
  package static var blockHeadCount: Int { 16 }

  /// What is in a block. The numbers are in files and never change.
  package enum Kind: UInt32, Sendable {
    /// The settings of a map.
    case map = 1
    /// Records of keys, each padded.
    case records = 2
    /// A single record, whose value only the record's own checksum covers: it may be sent while it is read.
    case longRecord = 3
    /// Messages of an ordered log, and what that keeps.
    case log = 4
    /// Nothing follows.
    case end = 5
    /// What became of keys while the snapshot was made: earlier records of them don't count.
    case changes = 6
    /// The first block of version 2: see `SnapshotOrigin`.
    case origin = 7
    /// The results of a partition's writes that had an idempotency key. Only in final snapshots.
    case results = 8
  }
}

/// Why bytes are no snapshot that can be used.
package enum SnapshotError: Error, Equatable, Sendable {
  /// There are none.
  case empty
  /// They never were one.
  case foreign
  /// A later version of kvd wrote it, in this version of the format.
  case version(UInt32)
  /// Its end is missing.
  case truncated
  /// The bytes from this one on aren't those that were written.
  case damaged(Int)

  /// What is wrong, for people.
  package var sentence: String {
    switch self {
    case .empty: "the snapshot is empty"
    case .foreign: "this is not a kvd snapshot"
    case .version(let version):
      "the snapshot has format \(version), and this version of kvd reads formats 1 and 2: use a newer one"
    case .truncated: "the snapshot is incomplete: its end is missing"
    case .damaged(let place): "the snapshot is damaged: checksum mismatch after byte \(place)"
    }
  }
}
