import Testing

@testable import Endpoints

@Suite("Rounds over watchers") struct RosterTests {
  private final class Item { var visits: Int = 0 }

  @Test("a removal never makes a round skip or repeat another element", arguments: 0...4, 0..<4)
  func removal(visited: Int, removed: Int) {
    var items: [Item] = (0..<4).map { _ in Item() }
    var roster: Roster<Item> = Roster()
    for item in items { roster.insert(item) }
    for _ in 0..<visited { roster.next()?.visits += 1 }
    roster.remove(items.remove(at: removed))
    while let item: Item = roster.next() { item.visits += 1 }
    #expect(items.map(\.visits) == [1, 1, 1])
    for item in items { roster.remove(item) }
    #expect(roster.isEmpty)
  }
}
