import Wire

/// Where recent scans of one partition's log began, so that the next one doesn't search for its offset again.
///
/// Records have no index by offset. Without these cursors each scan would walk the chain of segments from the tail, and
/// then one segment from its start, so that reading a large partition piecemeal would take quadratic time.
struct ScanCursors {
  /// A record of the log. The store clears it when the segment is freed or truncated.
  struct Cursor {
    var segment: Segment.ID = 0
    var offset: UInt64 = 0
    var position: UInt64 = 0
  }

  /// Of readers in the last two segments, such as watchers, and of those further back, such as a new replica.
  var near = Cursor()
  var far = Cursor()
  /// The last record that any scan has reached, from which a sequential reader continues.
  var last = Cursor()
  /// Segments and records that searches have passed over.
  var steps = 0
  /// Changes whenever records leave the log, which invalidates all bookmarks.
  private(set) var generation: UInt32 = 0
  /// The last result of `Store.latestRemovals`, and the bytes of tombstones that the log had then.
  var latestRemovals: (tombstones: Int, offset: Offset)?

  /// Clears everything, for a log that is truncated.
  mutating func forgetAll() {
    (near, far, last) = (Cursor(), Cursor(), Cursor())
    forget(0)
  }

  /// Clears what may point into a segment.
  mutating func forget(_ segment: Segment.ID) {
    generation &+= 1
    latestRemovals = nil
    if near.segment == segment { near = Cursor() }
    if far.segment == segment { far = Cursor() }
    if last.segment == segment { last = Cursor() }
  }
}

/// Finds a record again without a search, as long as no record has left its log since.
struct RecordBookmark {
  fileprivate(set) var offset: UInt64 = 0
  fileprivate var position: UInt64 = 0
  fileprivate var generation: UInt32 = 0
  fileprivate(set) var partition = PartitionID(0)
}

extension Store {
  /// The bookmark of a record that `scan` has just returned.
  func bookmark(_ record: RecordView, in id: PartitionID) -> RecordBookmark {
    RecordBookmark(
      offset: record.offset.rawValue, position: position(record),
      generation: scanCursors[partition(id) - partitions].generation, partition: id)
  }

  /// The bookmarked record; nil if the log no longer has it.
  func record(at bookmark: RecordBookmark) -> RecordView? {
    let p = partition(bookmark.partition)
    var position = bookmark.position
    if scanCursors[p - partitions].generation != bookmark.generation {
      settle(p)
      let cursor = seek(p, to: bookmark.offset)
      guard cursor.segment != 0 else { return nil }
      position = cursor.position
    }
    let found = record(position)
    return found.offset.rawValue == bookmark.offset ? found : nil
  }

  /// Adds records of the partition's log in order of offsets, superseded ones and tombstones included as far as they
  /// are still there, from `offset` on, until `maximumBytes` are reached; at least one. Returns the offset to continue
  /// from, nil at the log's end.
  package func scan(_ id: PartitionID, from offset: Offset, maximumBytes: Int, into list: inout RecordList) -> Offset? {
    let p = partition(id)
    settle(p)
    var cursor = seek(p, to: offset.rawValue)
    let cursors = scanCursors + (p - partitions)
    var bytes = 0
    while cursor.segment != 0 {
      let segment = segments + Int(cursor.segment)
      var record = self.record(cursor.position)
      let end = self.record(segment.pointee.start).base + Int(segment.pointee.used)
      var fetched = record.base
      while record.base < end {
        // Each header leads to the next one, so without this the cache misses would not overlap.
        fetched = max(fetched, record.base)
        while fetched < min(end, record.base + 1024) {
          prefetch(fetched)
          fetched += 64
        }
        cursors.pointee.last = .init(
          segment: cursor.segment, offset: record.offset.rawValue, position: position(record))
        if bytes >= maximumBytes { return record.offset }
        list.append(record)
        bytes += record.length
        record = RecordView(record.base + record.room)
      }
      cursor.segment = segment.pointee.next
      if cursor.segment != 0 { cursor.position = segments[Int(cursor.segment)].start }
    }
    return nil
  }

  /// The first record at or after an offset, which is remembered; its segment is 0 if there is none.
  private func seek(_ p: UnsafeMutablePointer<Partition>, to offset: UInt64) -> ScanCursors.Cursor {
    let cursors = scanCursors + (p - partitions)
    var id = segment(p, containing: offset, cursors)
    while id != 0 {
      let segment = segments + Int(id)
      let isNear = segment.pointee.next == 0 || segment.pointee.next == p.pointee.tail
      var known = isNear ? cursors.pointee.near : cursors.pointee.far
      let last = cursors.pointee.last
      if last.segment == id, last.offset <= offset, known.segment != id || !(last.offset...offset ~= known.offset) {
        known = last
      }
      var record = self.record(known.segment == id && known.offset <= offset ? known.position : segment.pointee.start)
      let end = self.record(segment.pointee.start).base + Int(segment.pointee.used)
      while record.base < end && record.offset.rawValue < offset {
        record = RecordView(record.base + record.room)
        cursors.pointee.steps &+= 1
      }
      if record.base < end {
        let found = ScanCursors.Cursor(segment: id, offset: record.offset.rawValue, position: position(record))
        if isNear { cursors.pointee.near = found } else { cursors.pointee.far = found }
        p.pointee.hasScanCursors = true
        return found
      }
      id = segment.pointee.next
    }
    return ScanCursors.Cursor()
  }

  /// The last segment that starts at or before an offset, else the first; 0 if the log is empty.
  private func segment(
    _ p: UnsafeMutablePointer<Partition>, containing offset: UInt64, _ cursors: UnsafeMutablePointer<ScanCursors>
  ) -> Segment.ID {
    var id = p.pointee.tail
    guard id != 0, segments[Int(id)].firstOffset > offset else { return id }
    let far = cursors.pointee.far
    if far.segment != 0, max(far.offset, offset) - min(far.offset, offset) < segments[Int(id)].firstOffset - offset {
      id = far.segment
    }
    while segments[Int(id)].next != 0, segments[Int(segments[Int(id)].next)].firstOffset <= offset {
      id = segments[Int(id)].next
      cursors.pointee.steps &+= 1
    }
    while segments[Int(id)].firstOffset > offset, segments[Int(id)].previous != 0 {
      id = segments[Int(id)].previous
      cursors.pointee.steps &+= 1
    }
    return id
  }
}
