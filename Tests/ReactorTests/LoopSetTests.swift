import Reactor
import Testing

@Suite struct LoopSetTests {
  @Test("it agrees with a set of integers", arguments: [1, 4, 40, 600])
  func model(changes: Int) {
    var (set, model, dice) = (LoopSet(), Set<Int>(), Dice(seed: UInt64(changes)))
    for step in 0..<changes {
      let number = Int.random(in: 0..<256, using: &dice)
      if step % 3 == 2 {
        set.remove(number)
        model.remove(number)
      } else {
        set.insert(number)
        model.insert(number)
      }
    }
    var visited: [Int] = []
    set.visit { visited.append($0) }
    #expect(visited == model.sorted() && !set.isEmpty && LoopSet().isEmpty)
    #expect((0..<256).filter(set.contains) == visited)
    for bound in 0...256 {
      #expect(set.first(from: bound) == visited.first { $0 >= bound })
      #expect(set.last(before: bound) == visited.last { $0 < bound })
    }
  }
}
