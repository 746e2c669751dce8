import Testing

@testable import Basics

@Suite("The grid of periodic timers")
struct TimerGridTests {
  @Test("a timer reaches the grid from any phase without a longer period, also if it fires late")
  func convergence() {
    for phase: UInt64 in 0..<160 {
      var due: UInt64 = phase
      for _ in 0..<20 {
        let now: UInt64 = due + 1
        due = TimerGrid.next(after: now, period: 160)
        #expect((150...160).contains(due - now))
      }
      #expect(due.isMultiple(of: 160))
    }
  }

  @Test("nearby deadlines move to the same earlier time")
  func alignment() {
    let deadlines: [UInt64] = [0, 1200, 1201, 1299, 1300]
    let expected: [UInt64] = [0, 1200, 1200, 1200, 1300]
    #expect(deadlines.map { TimerGrid.align($0, period: 500) } == expected)
    #expect(TimerGrid.align(7, period: 1) == 7)
  }
}
