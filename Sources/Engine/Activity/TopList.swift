/// The items with the highest ranks among any number of them.
struct TopList<Item> {
  let capacity: Int
  /// Highest first.
  private(set) var entries: [(rank: Int, item: Item)] = []
  /// The rank that an item must exceed to be included.
  private(set) var floor = -1

  init(capacity: Int) { self.capacity = capacity }

  var items: [Item] { entries.map(\.item) }

  /// Adds an item, which is only evaluated if its rank is high enough.
  mutating func add(_ item: @autoclosure () -> Item, rank: Int) {
    guard rank > floor else { return }
    entries.insert((rank, item()), at: entries.firstIndex { $0.rank < rank } ?? entries.count)
    if entries.count > capacity { entries.removeLast() }
    if entries.count == capacity { floor = entries[capacity - 1].rank }
  }
}
