import Basics
import Engine

/// Accounts for the events that all channels of a core retain. The largest channel gives up events first, so that a
/// busy prefix does not displace the history of a quiet one.
final class EventBudget {
  /// Bytes of memory.
  private(set) var used: Int = 0
  /// The channels that have events, as a binary max-heap by footprint.
  private var heap: [WatchChannel] = []

  /// Bytes that a core may use in addition to the largest history.
  static var reserve: Int { 512 << 10 }

  static func largestHistory(_ context: inout some TaskHost) -> Int { context.configuration.memoryLimit / 16 }

  /// Records that a channel has appended an entry.
  func charge(_ entry: EventQueue.Entry, to channel: WatchChannel) {
    used += entry.footprint
    if let mark: SharedMark = entry.mark {
      if mark.holders == 0 { used += mark.footprint }
      mark.holders += 1
    }
    if channel.events.count == 1 {
      channel.heapIndex = heap.count
      heap.append(channel)
    }
    reorder(channel.heapIndex)
  }

  /// Records that a channel has removed an entry.
  func release(_ entry: EventQueue.Entry, of channel: WatchChannel) {
    used -= entry.footprint
    if let mark: SharedMark = entry.mark {
      mark.holders -= 1
      if mark.holders == 0 { used -= mark.footprint }
    }
    let index: Int = channel.heapIndex
    if channel.events.count == 0 {
      swap(index, heap.count - 1)
      heap.removeLast()
    }
    if index < heap.count { reorder(index) }
  }

  /// Discards events until the rest fits.
  func enforce(_ context: inout some TaskHost) {
    guard used > Self.reserve else { return }
    let limit: Int = context.connections.memory.limits[.history]
    while used > limit, let largest: WatchChannel = heap.first {
      let oldest: UInt64 = largest.events.first
      // One chunk may exceed the limit until its delivery ends. Otherwise a large value would detach most clients.
      if largest.isScheduled, used - largest.events[oldest].footprint <= limit { return }
      largest.discard(while: { $0.first == oldest }, &context)
    }
  }

  private func reorder(_ start: Int) {
    var index: Int = start
    while index > 0, isLarger(index, than: (index - 1) / 2) {
      swap(index, (index - 1) / 2)
      index = (index - 1) / 2
    }
    while true {
      let left: Int = 2 * index + 1
      let child: Int = isLarger(left + 1, than: left) ? left + 1 : left
      guard isLarger(child, than: index) else { return }
      swap(index, child)
      index = child
    }
  }

  private func isLarger(_ index: Int, than other: Int) -> Bool {
    index < heap.count && heap[index].events.footprint > heap[other].events.footprint
  }

  private func swap(_ one: Int, _ other: Int) {
    heap.swapAt(one, other)
    heap[one].heapIndex = one
    heap[other].heapIndex = other
  }
}
