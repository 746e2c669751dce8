import Basics
import Testing
import Topology
import Wire

@testable import Engine

@Suite struct ChangeFeedTests {
  private let second: UInt64 = 1_000_000_000
  private let noPrefix = UnsafeRawBufferPointer(start: nil, count: 0)

  private func startedFeed() -> ChangeFeed {
    var feed = ChangeFeed()
    feed.begin(1, seen: [])
    return feed
  }

  private func reader(_ token: WaitToken) -> HeldOperation {
    HeldOperation(token: token, partition: PartitionID(0), bytes: .allocate(byteCount: 8, alignment: 8))
  }

  private func postpone(in postponed: inout PostponedOperations) -> WaitToken {
    postponed.add(
      Requester(reply: .task(1, element: 0, client: nil), core: 0), .message, .readChanges, PartitionID(0),
      deadline: 100_000_000, now: 0, result: OperationResult(status: .ok))
  }

  @Test("a map is followed while a reader waits, even after a pause that is longer than the grace period")
  func pause() {
    var feed = startedFeed()
    var postponed = PostponedOperations()
    let token = postpone(in: &postponed)
    feed.follow(1, until: 5 * second, now: 0)
    feed.wait(1, noPrefix, reader(token))
    feed.sweep(now: 100 * second, postponed)
    #expect(feed.remembers(1, in: feed.id, from: feed.next))
    _ = postponed.remove(token)
    feed.sweep(now: 101 * second, postponed)
    #expect(feed.isEmpty && feed.all.isEmpty)
  }

  @Test("readers that have timed out are freed although each waited for another map")
  func timedOutReaders() {
    var feed = startedFeed()
    var postponed = PostponedOperations()
    let token = postpone(in: &postponed)
    feed.follow(1, until: 100_000 * second, now: 0)
    feed.wait(1, noPrefix, reader(token))
    for map: UInt64 in 2...10_000 {
      feed.follow(map, until: map * second, now: map * second)
      feed.wait(map, noPrefix, reader(.none))
      feed.noteExpiry(postponed)
    }
    #expect(feed.all.count < 200)
    #expect((2...10_000).count(where: feed.follows) < 200)
    let woken = feed.take(1, changed: noPrefix)
    #expect(woken.map(\.token) == [token])
    for reader in woken + feed.all { reader.deallocate() }
  }

  @Test("the footprint counts readers until they are woken or swept")
  func footprint() {
    var feed = startedFeed()
    let postponed = PostponedOperations()
    for map: UInt64 in 1...2 { feed.follow(map, until: 0, now: 0) }
    let idle = feed.footprint
    for map: UInt64 in 1...2 { feed.wait(map, noPrefix, reader(.none)) }
    let each = (feed.footprint - idle) / 2
    #expect(idle > 0 && each > 8)
    for reader in feed.take(1, changed: noPrefix) { reader.deallocate() }
    #expect(feed.footprint == idle + each)
    feed.sweep(now: second, postponed)
    #expect(feed.footprint == idle)
  }

  @Test("a position is rejected if its map has not been followed all the time since")
  func droppedMap() {
    var feed = startedFeed()
    let postponed = PostponedOperations()
    feed.follow(1, until: 0, now: 0)
    feed.follow(2, until: 1000 * second, now: 0)
    let (position, later) = (feed.next, ChangeFeed.gracePeriod)
    #expect(feed.remembers(1, in: feed.id, from: position))
    feed.sweep(now: later, postponed)
    feed.follow(1, until: later, now: later)
    #expect(!feed.remembers(1, in: feed.id, from: position))
    #expect(feed.remembers(1, in: feed.id, from: feed.next))
    #expect(feed.remembers(2, in: feed.id, from: position))
  }
}
