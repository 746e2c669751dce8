import Basics
import Testing
import Topology
import Wire

@testable import Journal
@testable import Simulator

/// What a scan makes of a journal's files.
@Suite struct JournalFileTests {
  let disk = SimulatedDisk()

  func scan() -> (files: JournalFiles, contents: JournalContents) {
    let options = JournalWorker.Options(directory: SimulatedDisk.directory, node: NodeID(high: 1, low: 1), seed: 1)
    let files = JournalFiles(options, disk, names: disk.open(directory: SimulatedDisk.directory))
    return (files, files.scan(bytes: .max)!)
  }

  /// Commits one marked entry for each of four partitions. Its payload repeats its sequence number.
  func commit(_ sequence: UInt32, to files: JournalFiles) throws {
    var buffers: [[UInt8]] = [[]]
    for partition in 0..<4 {
      var header = EntryHeader(.records, partition: partition)
      (header.image, header.sequence, header.flags) = (7, sequence, .marker)
      header.append([UInt8](repeating: UInt8(sequence), count: 200), to: &buffers[0])
    }
    try files.commit(&buffers, keepsTimes: true)
  }

  @Test("a torn tail is no damage, and loses nothing that was synced", arguments: 1...50 as ClosedRange<UInt64>)
  func tornTail(seed: UInt64) throws {
    var chance = Chance(seed: seed)
    let writer = scan().files
    for sequence in 0..<3 as Range<UInt32> { try commit(sequence, to: writer) }
    disk.operationsLeft = 1
    #expect(throws: (any Error).self) { try commit(3, to: writer) }
    disk.losePower(&chance)
    disk.repair()
    let (files, contents) = scan()
    #expect(contents.damagedFile == nil && files.index.current == PartitionSet(0..<4))
    #expect(files.index.copies[..<4].allSatisfy { $0!.marker >= 2 })
  }

  @Test("a segment that the list does not know is set aside, and an obsolete one that survived a crash is deleted")
  func unlistedSegments() throws {
    let writer = scan().files
    try commit(0, to: writer)
    writer.closeSegment()
    writer.clear(suffix: nil)
    let obsolete = try #require(writer.list.obsolete.first)
    try commit(0, to: writer)
    for name in [obsolete.name, "journal-1-abc"] {
      _ = try disk.open(file: "\(SimulatedDisk.directory)/\(name)", create: true)
    }
    try scan().files.storeList()
    #expect(
      disk.open(directory: SimulatedDisk.directory) == [
        "journal", "journal-1-abc.ignored", writer.list.segments[0].name,
      ])
  }

  @Test("segments from before a loss are set aside even if the node restarts first")
  func keptSegments() throws {
    try commit(0, to: scan().files)
    let recovered = scan().files
    let inherited = recovered.list.segments[0].name
    try commit(0, to: recovered)
    recovered.keepInherited()
    try commit(1, to: recovered)
    let restarted = scan().files
    try commit(0, to: restarted)
    try restarted.collect()
    #expect(restarted.setAside == ["\(SimulatedDisk.directory)/\(inherited).before-loss"])
  }

  @Test("flipped bits are never loaded, and a shortened copy is not current", arguments: 1...200 as ClosedRange<UInt64>)
  func flippedBits(seed: UInt64) throws {
    var chance = Chance(seed: seed)
    let writer = scan().files
    for sequence in 0..<6 as Range<UInt32> {
      try commit(sequence, to: writer)
      if sequence % 2 == 1 { writer.closeSegment() }
    }
    try writer.storeList()
    disk.flipBit(&chance)
    let (files, contents) = scan()
    for partition in 0..<4 where files.index.copies[partition]?.marker != 5 {
      #expect(contents.damagedFile != nil && !files.index.current.contains(partition))
    }
    var (loader, buffers) = (CopyLoader(.all, files), [[UInt8]()])
    loader.read(bytes: 1 << 20, from: files, into: &buffers)
    #expect(buffers[0].count / 248 == files.index.copies.reduce(0) { $0 + ($1.map { Int($0.marker) + 1 } ?? 0) })
    buffers[0].withUnsafeBytes { bytes in
      for start in stride(from: 0, to: bytes.count, by: 248) {
        let header = EntryHeader(bytes, at: start)
        #expect(header.payload(in: bytes, at: start).allSatisfy { $0 == header.sequence })
      }
    }
  }
}
