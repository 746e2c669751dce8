import Testing

@testable import Basics

@Suite("The queue of a part's events")
struct EventQueueTests {
  @Test("events that are appended while it is drained come behind those that wait")
  func appendWhileDraining() {
    var queue = EventQueue<Int>()
    queue.append(1)
    queue.append(2)
    var seen: [Int] = []
    while let event = queue.pop() {
      seen.append(event)
      // The last one is appended when the queue has just become empty.
      if event == 1 || event == 10 { queue.append(event * 10) }
    }
    #expect(seen == [1, 2, 10, 100])
  }

  @Test("a drain within a drain takes each event once")
  func nestedDrain() {
    var queue = EventQueue<Int>()
    for event in 1...3 { queue.append(event) }
    var (outer, inner): ([Int], [Int]) = ([], [])
    while let event = queue.pop() {
      outer.append(event)
      guard event == 1 else { continue }
      while let event = queue.pop() { inner.append(event) }
      queue.append(4)
    }
    #expect(outer == [1, 4] && inner == [2, 3])
  }

  @Test("it is empty as soon as its last event is taken, each time it is used")
  func emptiness() {
    var queue = EventQueue<Int>()
    for round in 0..<2 {
      queue.append(round)
      queue.append(round + 10)
      #expect(queue.pop() == round)
      #expect(queue.isEmpty == false)
      #expect(queue.pop() == round + 10)
      #expect(queue.isEmpty == true)
      #expect(queue.pop() == nil)
    }
  }
}
