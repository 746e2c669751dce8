import ServerWire
import Topology
import Wire

@testable import Journal

/// A journal's files with any content: as they come, and as entries with valid checksums that are then damaged.
///
/// The scan must end, and the loader must return only intact entries, as chains that begin with an image's first entry.
@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzJournal(_ bytes: UnsafePointer<UInt8>, _ count: Int) -> CInt {
  let input = [UInt8](UnsafeBufferPointer(start: bytes, count: count))
  _ = try? Manifest(decoding: input)
  load(MemoryFiles(["journal": input, "journal-1-1": input]))
  guard count >= 4 else { return 0 }
  let disk = MemoryFiles([:])
  write(input.dropFirst(4), to: disk)
  let name = disk.files.keys.sorted()[Int(input[0]) % disk.files.count]
  let position = (Int(input[1]) << 8 | Int(input[2])) % disk.files[name]!.count
  switch input[3] {
  case 0: disk.files[name] = nil
  case 1..<32: disk.files[name]!.removeSubrange(position...)
  default: disk.files[name]![position] ^= input[3]
  }
  load(disk)
  return 0
}

private func scan(_ disk: MemoryFiles) -> JournalFiles {
  let options = JournalWorker.Options(directory: "", node: NodeID(high: 1, low: 1), seed: 1)
  let files = JournalFiles(options, disk, names: disk.open(directory: ""))
  precondition(files.scan(bytes: .max) != nil, "the scan has not ended")
  return files
}

/// Each entry takes a byte for its kind, one for its place in an image, one for its length, and then its payload.
private func write(_ input: ArraySlice<UInt8>, to disk: MemoryFiles) {
  let files = scan(disk)
  var (rest, buffers) = (input, [[UInt8]()])
  while rest.count >= 3 {
    let (kind, place, length) = (rest.removeFirst(), UInt32(rest.removeFirst()), Int(rest.removeFirst()))
    var header = EntryHeader(EntryHeader.Kind(rawValue: kind & 15) ?? .records, partition: Int(place >> 6))
    (header.image, header.sequence, header.flags) = (place >> 4 & 3, place & 15, kind & 16 == 0 ? [] : .marker)
    header.append(rest.prefix(length), to: &buffers[0])
    rest = rest.dropFirst(length)
    guard kind & 32 != 0 else { continue }
    try! files.commit(&buffers, keepsTimes: true)
    buffers = [[]]
    if kind & 64 != 0 { files.closeSegment() }
    if kind & 128 != 0 { try! files.collect() }
  }
  try! files.commit(&buffers, keepsTimes: true)
}

private func load(_ disk: MemoryFiles) {
  let files = scan(disk)
  var (loader, buffers) = (CopyLoader(.all, files), [[UInt8]()])
  while !loader.isFinished { loader.read(bytes: 100, from: files, into: &buffers) }
  var (next, complete) = ([UInt32](repeating: 0, count: 4), PartitionSet())
  buffers[0].withUnsafeBytes { bytes in
    var start = 0
    while start < bytes.count {
      let header = EntryHeader(bytes, at: start)
      precondition(header.matches(header.payload(in: bytes, at: start)), "a damaged entry was loaded")
      precondition(header.sequence == next[header.partition], "an image has a gap")
      precondition(!complete.contains(header.partition), "an entry follows the last marker")
      if header.flags.contains(.last) { complete.insert(header.partition) }
      (next[header.partition], start) = (header.sequence + 1, start + header.length)
    }
  }
  precondition(complete == files.index.held, "the scan and the loader disagree")
}

private final class MemoryFiles: FileSystem {
  private final class File: RandomAccessFile, Draft {
    let path: String
    let length: Int
    private let disk: MemoryFiles

    init(_ path: String, _ disk: MemoryFiles) { (self.path, self.disk, length) = (path, disk, disk[path]!.count) }

    func read(into buffer: UnsafeMutableRawBufferPointer, at offset: Int) {
      buffer.copyBytes(from: disk[path]![offset..<offset + buffer.count])
    }
    func write(_ bytes: [UInt8]) { disk[path]! += bytes }
    func append(_ bytes: [UInt8]) { write(bytes) }
    func truncate(to length: Int) { disk[path]!.removeSubrange(length...) }
    func sync() {}
    func evictFromCache() {}
  }

  var files: [String: [UInt8]]

  init(_ files: [String: [UInt8]]) { self.files = files }

  private subscript(path: String) -> [UInt8]? {
    get { files[String(path.dropFirst())] }
    set { files[String(path.dropFirst())] = newValue }
  }

  func open(directory: String) -> [String] { files.keys.sorted() }
  func read(_ path: String) -> [UInt8]? { self[path] }
  func map(_ path: String) throws(StorageError) -> any FileContents { throw StorageError("not supported") }
  func rename(_ path: String, to name: String) { (self[name], self[path]) = (self[path], nil) }
  func remove(_ path: String) { self[path] = nil }
  func isMissing(_ path: String) -> Bool { self[path] == nil }
  func freeBytes(in directory: String) -> Int? { nil }

  func createDraft(_ path: String) -> any Draft {
    self[path + ".incomplete"] = []
    return File(path + ".incomplete", self)
  }

  func open(file path: String, create: Bool) throws(StorageError) -> any RandomAccessFile {
    if create { self[path] = [] }
    guard self[path] != nil else { throw StorageError("no such file") }
    return File(path, self)
  }
}
