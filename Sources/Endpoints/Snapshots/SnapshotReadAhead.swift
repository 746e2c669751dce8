import Basics
import Engine
import Wire

/// Chooses the pages that a snapshot requests before it needs them, and keeps them until it does.
///
/// A page normally starts where the previous one ended. To request several at once, the rest of a partition is divided
/// into ranges of tags, each a little narrower than its first page.
struct SnapshotReadAhead {
  /// The start of a page, in the order of the snapshot.
  struct Cursor: Hashable, Comparable {
    var partition: Int
    var tag: UInt32 = 0

    /// The request for a partition's first log, which follows its keys.
    static func logs(of partition: Int) -> Cursor { Cursor(partition: partition, tag: .max) }

    var isLogs: Bool { tag == .max }

    static func < (a: Cursor, b: Cursor) -> Bool { (a.partition, a.tag) < (b.partition, b.tag) }
  }

  struct Reply {
    let status: Status
    let bytes: [UInt8]
    /// `ClusterState.life` when it arrived.
    let life: UInt32
  }

  private struct Request {
    let id: UInt32
    let destination: Int
    let sentAt: UInt64
    var reply: Reply?
    /// The page that follows, once the reply has named it.
    var next: Cursor?
  }

  /// How many of the next pages are requested. It shrinks while replies queue up, since writes share their links.
  private(set) var window = 4
  private let usesRanges: Bool
  private let includesLogs: Bool
  private var requests: [Cursor: Request] = [:]
  private var lastID: UInt32 = 0
  /// The width of a range, by partition.
  private var strides: [Int: UInt32] = [:]
  /// The shortest round trip in nanoseconds, by destination.
  private var roundTrips: [Int: UInt64] = [:]

  /// Enough for the default `catchUpRate` at a round trip of 5 ms.
  static var maximumWindow: Int { 16 }
  /// Pages leave the window again when a partition before them turns out to be long.
  static var maximumPages: Int { 2 * maximumWindow }
  /// Nanoseconds by which a reply may exceed the shortest round trip without shrinking the window.
  private static var toleratedDelay: UInt64 { 10_000_000 }
  /// Bounds the number of ranges if the first page is unusually dense.
  private static var minimumStride: UInt32 { PartitionPage.tagCount >> 16 }

  /// - Parameters:
  ///   - usesRanges: whether all nodes support `Feature.snapshotRanges`.
  ///   - includesLogs: whether a partition's first log may be requested before its keys have been read.
  init(usesRanges: Bool, includesLogs: Bool) {
    self.usesRanges = usesRanges
    self.includesLogs = includesLogs
  }

  /// The tag before which a page must end; nil if only its size limits it.
  func end(of cursor: Cursor) -> UInt32? {
    guard cursor.tag > 0, cursor.tag < PartitionPage.tagCount, let stride = strides[cursor.partition]
    else { return nil }
    return min((cursor.tag / stride + 1) * stride, PartitionPage.tagCount)
  }

  /// Drops the pages before `head`, and returns those to request now.
  ///
  /// - Parameter isAtomic: whether a partition has an atomic map. Such a partition is not begun early, because its
  ///   owner retains tombstones from the first page on.
  mutating func advance(to head: Cursor, isAtomic: (Int) -> Bool) -> [Cursor] {
    for cursor in requests.keys where cursor < head { requests[cursor] = nil }
    var (cursor, missing, isContiguous) = (head, [Cursor](), true)
    for _ in 0..<window where cursor.partition < partitionCount {
      let mayBeEarly = cursor.isLogs ? includesLogs : cursor.tag > 0 || !isAtomic(cursor.partition)
      if requests[cursor] == nil, mayBeEarly && requests.count + missing.count < Self.maximumPages {
        missing.append(cursor)
      }
      if cursor.isLogs {
        cursor = Cursor(partition: cursor.partition + 1)
      } else if isContiguous, let next = successor(of: cursor) {
        cursor = next
      } else {
        // Any number of pages may follow here, so later partitions get only their first.
        (cursor, isContiguous) = (.logs(of: cursor.partition), false)
      }
    }
    return missing
  }

  private func successor(of cursor: Cursor) -> Cursor? {
    if let next = requests[cursor]?.next { return next }
    guard let end = end(of: cursor) else { return nil }
    return end < PartitionPage.tagCount ? Cursor(partition: cursor.partition, tag: end) : .logs(of: cursor.partition)
  }

  func hasRequested(_ cursor: Cursor) -> Bool { requests[cursor] != nil }

  /// Records a request. Returns its id, which is never 0.
  mutating func didRequest(_ cursor: Cursor, from destination: Int, now: UInt64) -> UInt32 {
    // Changes to atomic maps are followed from the first page on, so no other page may be older.
    if cursor.tag == 0, strides.removeValue(forKey: cursor.partition) != nil {
      requests = requests.filter { $0.key.partition != cursor.partition }
    }
    lastID = lastID % .max + 1
    requests[cursor] = Request(id: lastID, destination: destination, sentAt: now)
    return lastID
  }

  /// Keeps a reply, unless its page has been dropped.
  mutating func receive(_ result: OperationResult, id: UInt32, life: UInt32, now: UInt64) {
    guard let (cursor, request) = requests.first(where: { $0.value.id == id }) else { return }
    requests[cursor]?.reply = Reply(status: result.status, bytes: [UInt8](result.value), life: life)
    guard result.status == .ok, let next = PartitionPage(result.value)?.listing else { return }
    if request.destination < 0 { adaptWindow(to: now - request.sentAt, from: request.destination) }
    guard !cursor.isLogs else { return }
    let isLast = Int(next.partition) != cursor.partition || next.tag >= PartitionPage.tagCount
    requests[cursor]?.next = isLast ? .logs(of: cursor.partition) : Cursor(partition: cursor.partition, tag: next.tag)
    if usesRanges, cursor.tag == 0, !isLast { strides[cursor.partition] = max(next.tag / 4 * 3, Self.minimumStride) }
  }

  private mutating func adaptWindow(to roundTrip: UInt64, from destination: Int) {
    let shortest = min(roundTrips[destination] ?? .max, roundTrip)
    roundTrips[destination] = shortest
    window = roundTrip > shortest + Self.toleratedDelay ? max(window - 1, 1) : min(window + 1, Self.maximumWindow)
  }

  /// Removes and returns the reply for a page; nil if it has not arrived.
  mutating func take(_ cursor: Cursor) -> Reply? {
    requests[cursor]?.reply == nil ? nil : requests.removeValue(forKey: cursor)?.reply
  }
}
