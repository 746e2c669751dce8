import KVClientCore
import Testing
import Wire

@Suite struct ClientWatchTests {
  var watch = ClientWatch(map: [], prefix: [])

  /// What a question says.
  private func page(_ operation: ClientOperation) -> ChangePage? {
    operation.bytes.withUnsafeBytes { ChangePage(OperationView($0.baseAddress!).record.value) }
  }

  /// An answer about some partitions, whose logs were read up to offset 9.
  private func answer(_ partitions: Range<Int>, feed: UInt32, resets: Bool = false) -> ClientAnswer {
    var page = ChangePage()
    page.feed = feed
    page.next = 5
    page.isWhole = true
    page.places = partitions.map { ChangePage.Place($0, 9, resets: resets) }
    return ClientAnswer(status: 200, bytes: page.bytes)
  }

  @Test("each owner is asked about what the others don't tell")
  mutating func findsOwners() throws {
    let first = try watch.questions(now: 0)
    #expect(first.count == 1 && page(first[0].operation)?.places.count == partitionCount)
    _ = watch.take(answer(0..<600, feed: 1), from: first[0].source, now: 0)
    #expect(!watch.isWhole)

    // The first one waits for changes from now on, by a number.
    let second = try watch.questions(now: 1)
    #expect(second.count == 2)
    let pages = second.map { page($0.operation) }
    #expect(pages.contains { $0?.feed == 1 && $0?.next == 5 && $0?.places.isEmpty == true })
    let other = second.first { page($0.operation)?.feed == 0 }
    #expect(other.flatMap { page($0.operation) }?.places.map(\.partition) == Array(600..<partitionCount))
    _ = watch.take(answer(600..<partitionCount, feed: 2), from: other!.source, now: 0)
    #expect(watch.isWhole && watch.offsets.allSatisfy { $0 == 9 })
  }

  @Test("who no longer knows the number is told how far the logs are known")
  mutating func continuesWithPlaces() throws {
    let source = try watch.questions(now: 0)[0].source
    _ = watch.take(answer(0..<partitionCount, feed: 1), from: source, now: 0)
    _ = try watch.questions(now: 1)
    _ = watch.take(ClientAnswer(status: 200, bytes: ChangePage().bytes), from: source, now: 0)
    let again = try watch.questions(now: 2)
    #expect(page(again[0].operation)?.places.map(\.offset) == [UInt64](repeating: 9, count: partitionCount))

    // Some of them have another owner by now.
    _ = watch.take(answer(0..<1000, feed: 3), from: again[0].source, now: 0)
    #expect(!watch.isWhole)
    #expect(try watch.questions(now: 3).contains { page($0.operation)?.places.first?.partition == 1000 })
  }

  @Test("a reply that is read after a pause confirms only the time of its request")
  mutating func pause() throws {
    let source: Int = try watch.questions(now: 0)[0].source
    #expect(watch.currentAt == nil)
    _ = watch.take(answer(0..<partitionCount, feed: 1), from: source, now: 10)
    #expect(watch.currentAt == 10)
    _ = try watch.questions(now: 20)
    _ = watch.take(answer(0..<0, feed: 1), from: source, now: 60_000)
    #expect(watch.currentAt == 20)
    let next: ClientOperation = try watch.questions(now: 60_000)[0].operation
    #expect(next.bytes.withUnsafeBytes { OperationView($0.baseAddress!).concern?.timeout } == 0)
  }

  @Test("forgotten removals aren't passed over")
  mutating func forgotten() throws {
    let source = try watch.questions(now: 0)[0].source
    guard case .forgotten = watch.take(answer(0..<1, feed: 1, resets: true), from: source, now: 0) else {
      return #expect(Bool(false))
    }
  }
}
