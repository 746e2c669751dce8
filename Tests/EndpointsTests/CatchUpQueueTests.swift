import Testing

@testable import Endpoints

@Suite("Watchers that catch up") struct CatchUpQueueTests {
  private let readers: [WatchReader] = (0..<20).map { _ in
    var watch: Watch = Watch(WatchTopic(map: [], prefix: []), life: 0)
    _ = watch.addSource(0) { _ in true }
    return WatchReader(watch, client: nil, markedAt: 0)
  }

  /// Has the readers ask whose turn has come, and returns their indices.
  private func start(_ queue: inout CatchUpQueue, now: UInt64) -> [Int?] {
    var started: [Int?] = []
    while let reader = queue.next(now: now) {
      reader.watch.setAsked(0, true)
      started.append(readers.firstIndex { $0 === reader })
    }
    return started
  }

  @Test("a limited number ask at a time, in order", arguments: [(false, 16), (true, 1)])
  func limit(isThrottled: Bool, capacity: Int) {
    var queue: CatchUpQueue = CatchUpQueue()
    queue.isThrottled = isThrottled
    for reader in readers { queue.append(reader) }
    #expect(start(&queue, now: 0) == Array(0..<capacity))
    #expect(queue.deadline > 0)
    readers[0].watch.setAsked(0, false)
    #expect(queue.deadline == 0)
    #expect(start(&queue, now: 1) == [capacity])
  }

  @Test("a pause delays the next reader by the size of the page")
  func pause() {
    var queue: CatchUpQueue = CatchUpQueue()
    queue.append(readers[0])
    queue.pause(afterBytes: 1_000, cores: 2, now: 5)
    #expect(queue.deadline == 64_005)
    #expect(start(&queue, now: 64_004).isEmpty)
    #expect(start(&queue, now: 64_005) == [0])
  }

  @Test("readers of an unreachable owner hold up no others, and each is queued once")
  func timeout() {
    var queue: CatchUpQueue = CatchUpQueue()
    for reader in readers + readers { queue.append(reader) }
    _ = start(&queue, now: 0)
    let deadline: UInt64 = queue.deadline
    #expect(start(&queue, now: deadline - 1).isEmpty)
    #expect(start(&queue, now: deadline) == Array(16..<20))
    #expect(queue.deadline == .max)
  }
}
