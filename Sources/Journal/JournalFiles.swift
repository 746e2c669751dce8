import Basics
import ServerWire
import Topology
import Wire

/// The journal's files: scans them at startup, appends and syncs entries, and deletes segments that no copy needs.
///
/// Entries stay in memory until they are synced, so that every operation can be retried after a failure.
final class JournalFiles {
  private let directory: String
  private let files: any FileSystem
  private let bug: StorageBug?
  private var random: Chance
  /// The current state, and what the file `journal` has apart from obsolete segments.
  var list: SegmentList
  private var storedList: [UInt8] = []
  /// Whether that file was missing or damaged at startup.
  private let hasLostList: Bool
  private(set) var index = CopyIndex()
  /// Files that the list does not know, although they are older than its last one. An operator has put them here.
  private var strays: [JournalSegment] = []
  private var scanned = 0
  private var scanner: SegmentReader?
  private var nextNumber: UInt32
  /// The segments before this one were written by earlier processes.
  private let firstOwn: UInt32
  /// Whether the list must be stored before the next entry.
  private var isListUrgent = false
  /// Files that were renamed instead of deleted.
  var setAside: [String] = []
  /// The number of the node's keys, which is saved for `kvd recover`.
  var keys: Int?
  private var openFile: (any RandomAccessFile)?
  private let blockSize: Int
  /// Why a segment could not be opened or read.
  private var readError: StorageError?
  /// The segments that have disappeared while the process was running.
  private var missing: [UInt32] = []

  init(_ options: JournalWorker.Options, _ files: any FileSystem, names: [String]) {
    (directory, self.files, bug, random) = (options.directory, files, options.bug, Chance(seed: options.seed))
    blockSize = options.blockSize
    let stored = files.read("\(directory)/\(SegmentList.name)").flatMap(SegmentList.init)
    (list, hasLostList) = (stored ?? SegmentList(id: options.node), stored == nil)
    let last = list.segments.last?.number ?? 0
    for segment in names.compactMap(JournalSegment.init).sorted(by: { $0.number < $1.number }) {
      guard !(list.segments + list.obsolete).contains(where: { $0.name == segment.name }) else { continue }
      if segment.number > last { list.segments.append(segment) } else { strays.append(segment) }
    }
    if list.segments.last?.isOpen == true { list.isSealed = false }
    nextNumber = (list.segments.last?.number ?? 0) &+ 1
    firstOwn = nextNumber
    let hint: [UInt8] = files.read(hintPath) ?? []
    for position in list.segments.indices { list.segments[position].adopt(lengthHint: hint) }
  }

  private func path(_ segment: JournalSegment) -> String { "\(directory)/\(segment.name)" }

  /// It sorts before the segments, so that a copy of a running node's files in that order has no hint that is ahead.
  private var hintPath: String { "\(directory)/durable" }
  private var reservePath: String { "\(directory)/reserve" }
  private var promisePath: String { "\(directory)/\(RunPromise.fileName)" }

  var bytes: Int { list.segments.reduce(0) { $0 + $1.length } }
  var freeBytes: Int? { files.freeBytes(in: directory) }
  var isDamaged: Bool { list.segments.contains(where: \.isDamaged) }

  // MARK: Reading

  func reader(of segment: JournalSegment) -> SegmentReader {
    var file: (any RandomAccessFile)?
    do { file = try files.open(file: path(segment), create: false) } catch { readError = readError ?? error }
    // After a crash of the process, the tail may be only in the page cache. It must not be loaded and then vanish.
    if segment.isOpen, segment.number < firstOwn { try? file?.sync() }
    var segment = segment
    if segment.number >= firstOwn { segment.isOpen = false }
    return SegmentReader(segment, file)
  }

  /// Scans about so many bytes. Returns the result once all segments are done.
  func scan(bytes budget: Int) -> JournalContents? {
    var left = budget
    while scanned < list.segments.count {
      guard left > 0 else { return nil }
      let reader = scanner ?? reader(of: list.segments[scanned])
      scanner = reader
      switch reader.next() {
      case .entry(let header, let payload, let position):
        index.apply(header, payload, at: position)
        left -= header.length
      case .gap: index.noteGap()
      case nil:
        list.segments[scanned] = reader.segment
        list.segments[scanned].isOpen = false
        readError = readError ?? reader.readError
        (scanner, scanned) = (nil, scanned + 1)
      }
    }
    index.dropDrafts()
    let manifest = try? Manifest(decoding: index.manifest)
    if let manifest { list.rank = SnapshotRank(generation: manifest.topology.generation, time: index.time) }
    let lostList = hasLostList && manifest != nil ? "\(directory)/\(SegmentList.name)" : nil
    return JournalContents(
      manifest: manifest, rank: list.rank, savedUntil: index.stamp > 0 ? index.stamp : index.time,
      isSealed: list.isSealed,
      damagedFile: list.segments.first(where: \.isDamaged).map(path) ?? lostList, hasLostID: lostList != nil,
      promise: files.read(promisePath).flatMap(RunPromise.init(decoding:)), readError: readError?.description,
      keys: index.keys,
      copyTimes: index.copies.map { $0?.time ?? 0 })
  }

  // MARK: Writing

  /// Appends the entries of the buffers, and syncs them. After a failure, none of them counts as written.
  ///
  /// - Parameter keepsTimes: false while the newest manifest is that of an earlier cluster, whose rank must not grow.
  func commit(_ buffers: inout [[UInt8]], keepsTimes: Bool) throws(StorageError) {
    let file = if let openFile { openFile } else { try openSegment() }
    if isListUrgent { try storeList() }
    try commit(&buffers, to: file, keepsTimes: keepsTimes)
  }

  private func commit(_ buffers: inout [[UInt8]], to file: any RandomAccessFile, keepsTimes: Bool) throws(StorageError)
  {
    let segment = list.segments.last!
    assert(segment.isOpen && segment.length.isMultiple(of: blockSize), "a commit begins with a new block")
    var end = segment.length
    do {
      for position in buffers.indices where !buffers[position].isEmpty {
        Self.seal(&buffers[position], at: end, of: segment, keepsTimes: keepsTimes)
        try file.append(buffers[position])
        end += buffers[position].count
      }
      var padding: [UInt8] = padding(after: end)
      Self.seal(&padding, at: end, of: segment, keepsTimes: false)
      try file.append(padding)
      end += padding.count
      if bug.is(.retriesFailedSync) { try? file.sync() }
      if !bug.is(.skipsJournalSync) { try file.sync() }
    } catch {
      // The kernel may have dropped the pages, and would report success for the next sync.
      closeSegment()
      try? file.truncate(to: segment.length)
      throw error
    }
    var position = JournalPosition(segment: segment.number, offset: segment.length)
    for buffer in buffers {
      buffer.withUnsafeBytes { bytes in
        var start = 0
        while start < bytes.count {
          let header = EntryHeader(bytes, at: start)
          index.apply(header, header.payload(in: bytes, at: start), at: position)
          start += header.length
          position.offset += header.length
        }
      }
    }
    list.segments[list.segments.count - 1].length = end
  }

  /// An entry that fills the last block, so that a torn write of the next commit cannot damage this one.
  private func padding(after end: Int) -> [UInt8] {
    var bytes: [UInt8] = []
    guard !end.isMultiple(of: blockSize) else { return bytes }
    let count: Int = (blockSize - (end + EntryHeader.size) % blockSize) % blockSize
    var header: EntryHeader = EntryHeader(.syncPoint)
    if let keys { header.end = LogEnd(epoch: Epoch(0), offset: Offset(UInt64(keys) + 1)) }
    header.append([UInt8](repeating: 0, count: count), to: &bytes)
    return bytes
  }

  private static func seal(_ buffer: inout [UInt8], at offset: Int, of segment: JournalSegment, keepsTimes: Bool) {
    buffer.withUnsafeMutableBytes { bytes in
      var start = 0
      while start < bytes.count {
        var header = EntryHeader(UnsafeRawBufferPointer(bytes), at: start)
        header.synced = UInt32(segment.length)
        if !keepsTimes { header.time = 0 }
        header.seal(
          header.payload(in: UnsafeRawBufferPointer(bytes), at: start), seed: segment.seed(at: offset + start))
        bytes.storeBytes(of: header, toByteOffset: start, as: EntryHeader.self)
        start += header.length
      }
    }
  }

  /// A manifest is written twice, since a lone node could load nothing without it.
  static func manifestEntries(_ payload: [UInt8], time: UInt64) -> [UInt8] {
    var (bytes, header) = ([UInt8](), EntryHeader(.manifest))
    header.time = time
    for _ in 0..<2 where !payload.isEmpty { header.append(payload, to: &bytes) }
    return bytes
  }

  /// A sync point with a time; nothing for the time 0.
  static func stampEntry(time: UInt64) -> [UInt8] {
    var (bytes, header) = ([UInt8](), EntryHeader(.syncPoint))
    header.time = time
    if time > 0 { header.append(to: &bytes) }
    return bytes
  }

  /// The size of the last segment's first entries, while it has no others.
  private var preambleLength: Int?

  private func openSegment() throws(StorageError) -> any RandomAccessFile {
    let segment = JournalSegment(number: nextNumber, salt: random.next())
    let file = try files.open(file: path(segment), create: true)
    nextNumber += 1
    // Otherwise each attempt on a failing disk would leave a file behind.
    let unused = list.segments.last?.length == preambleLength ? list.segments.last : nil
    list.segments.append(segment)
    var preamble = [Self.manifestEntries(index.manifest, time: index.time)]
    EntryHeader(.inventory).append(index.inventory, to: &preamble[0])
    preamble[0] += Self.stampEntry(time: index.stamp)
    do { try commit(&preamble, to: file, keepsTimes: true) } catch {
      files.remove(path(list.segments.removeLast()))
      throw error
    }
    preambleLength = list.segments.last!.length
    if let unused {
      list.segments.removeAll { $0 == unused }
      list.obsolete.append(unused)
    }
    (list.isSealed, list.rank.time) = (false, index.time)
    do { try storeList() } catch {
      closeSegment()
      throw error
    }
    openFile = file
    return file
  }

  /// The size of the segment that is appended to.
  var openLength: Int { openFile == nil ? 0 : list.segments.last!.length }

  /// Records how much of the open segment is synced, so that a scan can tell truncation from a torn tail.
  func storeLengthHint() {
    guard openFile != nil, !bug.is(.skipsJournalSync), !bug.is(.retriesFailedSync) else { return }
    files.writeHint(hintPath, list.segments.last!.lengthHint)
  }

  /// Makes the next entry begin a new segment.
  func closeSegment() {
    openFile.take()?.evictFromCache()
    if !list.segments.isEmpty { list.segments[list.segments.count - 1].isOpen = false }
  }

  /// Writes the file `journal` if it has changed, and then deletes the obsolete files.
  func storeList() throws(StorageError) {
    let bytes = list.bytes
    if bytes != storedList { try files.replace("\(directory)/\(SegmentList.name)", with: bytes) }
    for segment in exchange(&list.obsolete, with: []) { files.remove(path(segment)) }
    for segment in exchange(&strays, with: []) { remove(segment, suffix: ".ignored") }
    (storedList, isListUrgent) = (list.bytes, false)
  }

  /// Stores a promise. A file holds the space for that, so that a node can restart on a full volume.
  func store(_ promise: RunPromise) throws(StorageError) {
    func write() throws(StorageError) {
      // The list has the journal's id, and no longer names the segments of other data.
      try storeList()
      try files.replace(promisePath, with: promise.bytes)
    }
    files.remove(compactionPath + ".incomplete")
    do { try write() } catch {
      files.remove(reservePath)
      try write()
    }
    // Random bytes, since a file system may compress zeros.
    if files.isMissing(reservePath) {
      try? files.replace(reservePath, with: (0..<4 * blockSize).map { _ in UInt8(truncatingIfNeeded: random.next()) })
    }
  }

  /// Returns a segment that has disappeared since the last call. The next commit then begins a new one.
  func findMissingSegment() -> String? {
    if files.isMissing("\(directory)/\(SegmentList.name)") { storedList = [] }
    let gone: [JournalSegment] = list.segments.filter { !$0.isDamaged && files.isMissing(path($0)) }
    let known: [UInt32] = exchange(&missing, with: gone.map(\.number))
    guard let segment: JournalSegment = gone.first(where: { !known.contains($0.number) }) else { return nil }
    closeSegment()
    return path(segment)
  }

  // MARK: Compacting

  var unneededBytes: Int { bytes - index.imageBytes }

  /// Damaged segments and those that must be kept are left to the operator, and the last one has the manifest.
  var compactableSegments: [JournalSegment] {
    isDamaged ? [] : list.segments.dropLast().filter { $0.number >= list.keptBelow }
  }

  private var compactionPath: String { "\(directory)/compacted" }

  /// Replaces a segment with one that has only the entries that are still needed.
  func compact(_ old: JournalSegment) throws(StorageError) {
    guard compactableSegments.contains(old), let position: Int = list.segments.firstIndex(of: old) else { return }
    var new: JournalSegment = JournalSegment(number: old.number, salt: random.next(), isOpen: false)
    // After a crash, the new file is deleted unless it has replaced the old one in the list.
    list.obsolete.append(new)
    defer { list.obsolete.removeAll { $0.name == new.name } }
    if (try? storeList()) == nil { files.remove(reservePath) }
    try storeList()
    let (draft, source): (any Draft, SegmentReader) = (try files.createDraft(compactionPath), reader(of: old))
    var buffer: [UInt8] = []
    func flush() throws(StorageError) {
      Self.seal(&buffer, at: new.length, of: new, keepsTimes: true)
      try draft.write(buffer)
      new.length += exchange(&buffer, with: []).count
    }
    while let item: SegmentReader.Item = source.next() {
      guard case .entry(let header, let payload?, _) = item else { throw StorageError("\(path(old)) is damaged") }
      if index.needs(header) { header.append(payload, to: &buffer) }
      if buffer.count >= 1 << 20 { try flush() }
    }
    try flush()
    try draft.sync()
    try files.rename(draft.path, to: path(new))
    list.segments[position] = new
    list.obsolete.append(old)
    index.forgetOffsets(in: old.number)
    try storeList()
  }

  // MARK: Deleting

  /// The segments of earlier processes may have data that the cluster has lost. The list must say so before the next
  /// manifest is written, since that one no longer shows the loss.
  func keepInherited() { (list.keptBelow, isListUrgent) = (firstOwn, true) }

  /// Deletes the segments that no copy needs. The last one has the manifest.
  func collect() throws(StorageError) {
    for segment in list.segments.dropLast() where !index.needs(segment.number) { remove(segment, suffix: nil) }
    try storeList()
  }

  /// Starts with an empty journal. With a suffix, the old segments are renamed instead of deleted.
  func clear(suffix: String?) {
    for segment in list.segments { remove(segment, suffix: suffix) }
    (index, list.rank, list.isSealed, list.keptBelow) = (CopyIndex(), .none, false, 0)
  }

  private func remove(_ segment: JournalSegment, suffix: String?) {
    list.segments.removeAll { $0 == segment }
    let own: String? = segment.number < list.keptBelow ? ".before-loss" : segment.isDamaged ? ".damaged" : nil
    guard let suffix = suffix ?? own else { return list.obsolete.append(segment) }
    if (try? files.rename(path(segment), to: path(segment) + suffix)) != nil { setAside.append(path(segment) + suffix) }
  }
}
