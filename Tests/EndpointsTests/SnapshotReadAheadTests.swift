import Testing

@testable import Endpoints
@testable import Engine
@testable import Wire

@Suite struct SnapshotReadAheadTests {
  private typealias Cursor = SnapshotReadAhead.Cursor

  /// Reads all partitions from an owner that replies once per round. The first four have `pages` pages.
  ///
  /// - Parameter pageTime: nanoseconds that the link takes for each page.
  private func read(pages: UInt32, usesRanges: Bool = true, pageTime: UInt64 = 0) -> (rounds: Int, window: Int) {
    var ahead = SnapshotReadAhead(usesRanges: usesRanges, includesLogs: true)
    var (head, rounds, now, kept) = (Cursor(partition: 0), 0, UInt64(0), Set<Cursor>())
    while head.partition < partitionCount, rounds < 10_000 {
      rounds += 1
      let sent = ahead.advance(to: head) { _ in false }.map { ($0, ahead.didRequest($0, from: -1, now: now)) }
      kept = kept.union(sent.map(\.0)).filter(ahead.hasRequested)
      #expect(kept.count <= SnapshotReadAhead.maximumPages)
      for (cursor, id) in sent {
        var page = PartitionPage(UInt16(cursor.partition))
        let isShort = cursor.isLogs || cursor.partition >= 4
        let end = isShort ? .max : min(cursor.tag + PartitionPage.tagCount / pages, ahead.end(of: cursor) ?? .max)
        if end < PartitionPage.tagCount { page.listing.tag = end } else { page.listing.partition += 1 }
        now += pageTime
        withUnsafeTemporaryAllocation(byteCount: PartitionPage.count, alignment: 8) { bytes in
          page.write(to: bytes.baseAddress!)
          ahead.receive(OperationResult(value: UnsafeRawBufferPointer(bytes)), id: id, life: 0, now: now)
        }
      }
      while let reply = ahead.take(head) {
        let next = reply.bytes.withUnsafeBytes { PartitionPage($0)!.listing }
        let hasAllKeys = !head.isLogs && next.partition != head.partition
        head = hasAllKeys ? .logs(of: head.partition) : Cursor(partition: Int(next.partition), tag: next.tag)
      }
    }
    return (rounds, ahead.window)
  }

  @Test("a round trip brings many pages, of short partitions and of long ones", arguments: [1, 4, 1024] as [UInt32])
  func roundTrips(pages: UInt32) { #expect(read(pages: pages).rounds < (2 * partitionCount + 4 * Int(pages)) / 10) }

  @Test("older nodes get one request at a time for a partition's keys")
  func withoutRanges() { #expect((4000..<4300).contains(read(pages: 1024, usesRanges: false).rounds)) }

  @Test("the window stays small on a slow link")
  func slowLink() { #expect(read(pages: 4, pageTime: 20_000_000).window <= 3) }

  @Test("atomic maps, and the logs of a final snapshot, are not begun early")
  func notEarly() {
    var ahead = SnapshotReadAhead(usesRanges: true, includesLogs: false)
    let requested = ahead.advance(to: Cursor(partition: 0)) { $0 == 1 }
    #expect(requested == [Cursor(partition: 0)])
  }
}
