import ServerWire
import Topology
import Wire

/// A journal that is read without a node. It only opens and reads files.
package final class JournalArchive {
  /// A partition's saved copy, up to its last intact marker.
  package struct Copy {
    /// The end of its log.
    package var end: LogEnd = .empty
    /// The cluster's time of the change at that end; 0 if it is unknown, as after a checkpoint.
    package var time: UInt64 = 0
    /// The size of its entries, including replaced records.
    package var bytes: Int = 0
    /// False if it is damaged, or if the node had left the partition's synced set.
    package var isCurrent: Bool = false
  }

  /// The result of the scan.
  package let contents: JournalContents
  /// By partition.
  package private(set) var copies: [Copy?] = Array(repeating: nil, count: partitionCount)
  private let files: JournalFiles

  /// The name of the file that lists the segments.
  package static var listName: String { SegmentList.name }

  /// Verifies all segments.
  package init(directory: String, names: [String], _ system: any FileSystem) {
    files = JournalFiles(JournalWorker.Options(directory: directory, node: .none, seed: 0), system, names: names)
    contents = files.scan(bytes: .max)!
    var found: [Copy] = Array(repeating: Copy(), count: partitionCount)
    read(.all) { header, _ in
      let partition: Int = header.partition
      found[partition].bytes += header.length
      if header.end != found[partition].end {
        (found[partition].end, found[partition].time) = (header.end, header.time)
      }
      guard header.flags.contains(.last) else { return }
      found[partition].isCurrent = files.index.current.contains(partition)
      copies[partition] = found[partition]
    }
  }

  /// See `Member.journal`. Nil if the list of segments is missing or damaged.
  package var id: NodeID? { files.list.id == .none ? nil : files.list.id }

  /// The names of the segments that are damaged or missing.
  package var damagedSegments: [String] { files.list.segments.filter(\.isDamaged).map(\.name) }

  /// Visits the entries of these partitions' copies in order. A payload is valid during the call.
  package func read(_ partitions: PartitionSet, _ visit: (EntryHeader, UnsafeRawBufferPointer) throws -> Void) rethrows
  {
    var loader = CopyLoader(partitions, files)
    var buffers: [[UInt8]] = [[]]
    while !loader.isFinished {
      buffers[0].removeAll(keepingCapacity: true)
      loader.read(bytes: 1 << 20, from: files, into: &buffers)
      try buffers[0].withUnsafeBytes { bytes in
        var start: Int = 0
        while start < bytes.count {
          let header = EntryHeader(bytes, at: start)
          try visit(header, header.payload(in: bytes, at: start))
          start += header.length
        }
      }
    }
  }

  /// Nil unless the name is that of a segment.
  package static func number(ofSegment name: String) -> UInt32? { JournalSegment(name: name)?.number }

  /// The names of the segments in a list that will be renamed to `.before-loss` once no copy needs them.
  package static func segmentsBeforeLoss(list bytes: [UInt8]) -> [String] {
    guard let list = SegmentList(bytes) else { return [] }
    return list.segments.filter { $0.number < list.keptBelow }.map(\.name)
  }
}
