import Basics
import ServerWire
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

  @Test("a commit shares no block with an earlier one", arguments: [0, 3990, 4000, 4008, 4048, 4056, 9000])
  func wholeBlocks(size: Int) throws {
    let writer = scan().files
    var buffers: [[UInt8]] = [[]]
    EntryHeader(.syncPoint).append([UInt8](repeating: 1, count: size), to: &buffers[0])
    try writer.commit(&buffers, keepsTimes: true)
    #expect(writer.openLength.isMultiple(of: 4096))
    try commit(0, to: writer)
    #expect(scan().contents.damagedFile == nil && scan().files.index.current == PartitionSet(0..<4))
  }

  @Test("a block that cannot be read damages no other block, and its error is reported")
  func badBlock() throws {
    let writer = scan().files
    for sequence in 0..<4 as Range<UInt32> { try commit(sequence, to: writer) }
    disk.unreadableOffset = writer.openLength - 4096
    let (files, contents) = scan()
    #expect(contents.readError == "Input/output error" && files.index.copies[0]?.marker == 2)
  }

  @Test("a deleted segment is noticed once, and the next commit goes to a new one")
  func deletedSegment() throws {
    let writer = scan().files
    try commit(0, to: writer)
    #expect(writer.findMissingSegment() == nil)
    let path = "\(SimulatedDisk.directory)/\(writer.list.segments[0].name)"
    disk.remove(path)
    #expect(writer.findMissingSegment() == path && writer.findMissingSegment() == nil)
    try commit(0, to: writer)
    try writer.collect()
    #expect(scan().contents.damagedFile == nil && scan().files.index.current == PartitionSet(0..<4))
  }

  @Test("a compaction removes replaced images, and a power failure at any point loses nothing", arguments: 0..<24)
  func compaction(operations: Int) throws {
    var chance = Chance(seed: UInt64(operations))
    let writer = scan().files
    for sequence in 0..<4 as Range<UInt32> {
      try commit(sequence, to: writer)
      if sequence % 2 == 1 { writer.closeSegment() }
    }
    var (header, buffers) = (EntryHeader(.records, partition: 0), [[UInt8]()])
    (header.image, header.flags) = (8, .marker)
    header.append(to: &buffers[0])
    try writer.commit(&buffers, keepsTimes: true)
    disk.operationsLeft = operations
    var reserve = SpaceReserve()
    while reserve.compact(writer, mayStart: true, now: 0) {}
    let inventory = EntryHeader.size + writer.index.inventory.count
    if operations == 23 {
      #expect(writer.compactableSegments.map(\.length) == [Int](repeating: inventory + 6 * 248, count: 2))
    }
    disk.losePower(&chance)
    disk.repair()
    let (files, contents) = scan()
    #expect(contents.damagedFile == nil && files.index.current == PartitionSet(0..<4))
    #expect(files.index.copies[..<4].map { $0?.marker } == [0, 3, 3, 3])
    try files.store(RunPromise(generation: 1, id: 1))
    let others = Set(disk.open(directory: SimulatedDisk.directory)).subtracting(files.list.segments.map(\.name))
    #expect(others == ["journal", "promise", "reserve"])
  }

  @Test("images that are replaced during a compaction cause another one")
  func repeatedCompaction() throws {
    let writer = scan().files
    for sequence in 0..<3 as Range<UInt32> {
      try commit(sequence, to: writer)
      writer.closeSegment()
    }
    var reserve = SpaceReserve()
    _ = reserve.compact(writer, mayStart: true, now: 0)
    var buffers: [[UInt8]] = [[]]
    for partition in 0..<4 { EntryHeader(.release, partition: partition).append(to: &buffers[0]) }
    try writer.commit(&buffers, keepsTimes: true)
    while reserve.compact(writer, mayStart: true, now: 0) {}
    #expect(writer.compactableSegments.allSatisfy { $0.length < 400 })
  }

  @Test("a compaction that has failed does not delay the next one, since new images use up its space")
  func failedCompaction() throws {
    let writer = scan().files
    for sequence in 0..<3 as Range<UInt32> {
      try commit(sequence, to: writer)
      writer.closeSegment()
    }
    var reserve = SpaceReserve()
    disk.operationsLeft = 0
    while reserve.compact(writer, mayStart: true, now: 0) {}
    disk.repair()
    var buffers: [[UInt8]] = [[]]
    for partition in 0..<4 { EntryHeader(.release, partition: partition).append(to: &buffers[0]) }
    try writer.commit(&buffers, keepsTimes: true)
    while reserve.compact(writer, mayStart: true, now: 0) {}
    #expect(writer.compactableSegments.allSatisfy { $0.length < 400 })
  }

  @Test("a promise survives a power failure")
  func promise() throws {
    var chance = Chance(seed: 1)
    try scan().files.store(RunPromise(generation: 9, id: 5))
    disk.losePower(&chance)
    #expect(scan().contents.promise == RunPromise(generation: 9, id: 5))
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
