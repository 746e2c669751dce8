import Topology
import Wire

/// The header of a journal entry, as it is laid out in a file. The payload follows, padded to a multiple of 8 bytes.
package struct EntryHeader: BitwiseCopyable, Sendable {
  /// The numbers are in files.
  package enum Kind: UInt8, Sendable {
    /// These three continue an image of a partition.
    case records = 1
    case results, history
    /// The node has left the partition's synced set, so its saved copy may lack acknowledged writes.
    case retire
    /// The saved copy is no longer needed.
    case release
    case manifest
    /// Which copies the earlier segments hold.
    case inventory
    /// Only its `synced` matters.
    case syncPoint
  }

  /// Flags of an entry of an image.
  package struct Flags: OptionSet, BitwiseCopyable, Sendable {
    /// As in files.
    package let rawValue: UInt8

    package init(rawValue: UInt8) { self.rawValue = rawValue }

    /// Up to here, the image is a state that the partition really had.
    package static var marker: Flags { Flags(rawValue: 1) }
    /// Only while loading: this is the image's last marker, and further entries may be appended to it.
    package static var last: Flags { Flags(rawValue: 2) }
    package static var resumable: Flags { Flags(rawValue: 4) }
  }

  private var checksum: UInt32 = 0
  private var payloadChecksum: UInt32 = 0
  private var payloadCount: UInt32 = 0
  /// The bytes of the segment that had been synced when the entry was written.
  var synced: UInt32 = 0
  private var rawKind: UInt8
  /// Empty unless the entry belongs to an image.
  package var flags: Flags = []
  private var rawPartition: UInt16
  private var epoch: UInt32 = 0
  /// The image that it belongs to, and its position in that image, from 0.
  package var image: UInt32 = 0
  package var sequence: UInt32 = 0
  private var offset: UInt64 = 0
  /// The cluster's time of the newest change in it, in milliseconds since 1970; 0 if it has none.
  package var time: UInt64 = 0

  /// The size of a header in bytes.
  package static var size: Int { MemoryLayout<EntryHeader>.size }

  package init(_ kind: Kind, partition: Int = 0) { (rawKind, rawPartition) = (kind.rawValue, UInt16(partition)) }

  /// Reads a header that this process has written or verified.
  package init(_ bytes: UnsafeRawBufferPointer, at start: Int) {
    self = bytes.loadUnaligned(fromByteOffset: start, as: EntryHeader.self)
  }

  /// Reads a header from a file; nil if it is not intact.
  init?(verifying bytes: UnsafeRawBufferPointer, seed: UInt64) {
    guard bytes.count >= Self.size else { return nil }
    self.init(bytes, at: 0)
    guard Kind(rawValue: rawKind) != nil, partition < partitionCount, Flags.marker.isSuperset(of: flags),
      checksum == ownChecksum(seed: seed)
    else { return nil }
  }

  /// What the payload contains.
  package var kind: Kind { Kind(rawValue: rawKind)! }
  package var partition: Int { Int(rawPartition) }
  /// The size of the whole entry in bytes.
  package var length: Int { Self.size + (Int(payloadCount) + 7) & ~7 }
  var belongsToImage: Bool { rawKind <= Kind.history.rawValue }

  /// The end of the partition's log, as far as the image has it after this entry.
  package var end: LogEnd {
    get { LogEnd(epoch: Epoch(epoch), offset: Offset(offset)) }
    set { (epoch, offset) = (newValue.epoch.rawValue, newValue.offset.rawValue) }
  }

  /// The payload of the entry that begins at `start`.
  package func payload(in bytes: UnsafeRawBufferPointer, at start: Int) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(rebasing: bytes[(start + Self.size)...].prefix(Int(payloadCount)))
  }

  func matches(_ payload: UnsafeRawBufferPointer) -> Bool { payloadChecksum == Self.checksum(payload, seed: 0) }

  /// Computes the checksums. The seed ties the entry to its position, so that no value can pass for a header.
  mutating func seal(_ payload: UnsafeRawBufferPointer, seed: UInt64) {
    payloadChecksum = Self.checksum(payload, seed: 0)
    checksum = ownChecksum(seed: seed)
  }

  private func ownChecksum(seed: UInt64) -> UInt32 {
    withUnsafeBytes(of: self) { Self.checksum(UnsafeRawBufferPointer(rebasing: $0[4...]), seed: seed) }
  }

  private static func checksum(_ bytes: UnsafeRawBufferPointer, seed: UInt64) -> UInt32 {
    UInt32(truncatingIfNeeded: xxh3(bytes.baseAddress, count: bytes.count, seed: seed))
  }

  /// Reserves space for a header, and returns its position. The caller appends the payload, and calls `finish`.
  package static func begin(in bytes: inout [UInt8]) -> Int {
    withUnsafeBytes(of: EntryHeader(.syncPoint)) { bytes.append(contentsOf: $0) }
    return bytes.count - size
  }

  /// Completes the entry that begins at `start`.
  package func finish(in bytes: inout [UInt8], at start: Int) {
    var header = self
    header.payloadCount = UInt32(bytes.count - start - Self.size)
    while bytes.count < start + header.length { bytes.append(0) }
    bytes.withUnsafeMutableBytes { $0.storeBytes(of: header, toByteOffset: start, as: EntryHeader.self) }
  }

  /// Appends a whole entry.
  package func append(_ payload: some Collection<UInt8> = EmptyCollection(), to bytes: inout [UInt8]) {
    let start = Self.begin(in: &bytes)
    bytes.append(contentsOf: payload)
    finish(in: &bytes, at: start)
  }
}
