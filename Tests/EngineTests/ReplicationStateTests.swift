import Testing

@testable import Engine

@Suite("What a core looks at from time to time")
struct ReplicationStateTests {
  /// Partitions that are looked at in the next tick.
  private func looks(_ state: inout ReplicationState) -> [Int] {
    var list: [Int] = []
    state.schedule.takeDue(into: &list)
    return list
  }

  /// The partitions of each of the next ticks, as many as calm ones wait for.
  private func round(_ state: inout ReplicationState) -> [[Int]] {
    (0..<TickSchedule.calmTicks).map { _ in looks(&state) }
  }

  /// Twelve partitions that have been looked at once.
  private func state(isSettled: Bool, isCalm: Bool) -> ReplicationState {
    var state = ReplicationState()
    state.begin(12)
    #expect(looks(&state) == Array(0..<12))
    for part in 0..<12 { state.schedule.noteCheck(of: part, isSettled: isSettled, isCalm: isCalm) }
    return state
  }

  @Test("what is settled rests until it is touched; what isn't is looked at in each tick")
  func settled() {
    var settled = state(isSettled: true, isCalm: false)
    #expect(looks(&settled).isEmpty)
    settled.touchWritten(2)
    settled.touch(1)
    #expect(looks(&settled) == [1, 2])
    #expect(looks(&settled).isEmpty)
    var unsettled = state(isSettled: false, isCalm: false)
    #expect(looks(&unsettled) == Array(0..<12))
  }

  @Test("what is calm and was only written to waits for its turn; anything else that happens to it doesn't")
  func calm() {
    var state = state(isSettled: true, isCalm: true)
    let written = [3, 0, 5, 7, 11, 2]
    for part in written { state.touchWritten(part) }
    let ticks = round(&state)
    // Each once, a few at a time.
    #expect(ticks.joined().sorted() == written.sorted() && ticks.allSatisfy { $0.count <= 2 })
    for part in written { state.schedule.noteCheck(of: part, isSettled: part != 3, isCalm: true) }
    // A follower owes something still: nobody else may ever touch it.
    #expect(round(&state).joined().sorted() == [3])
    state.schedule.noteCheck(of: 3, isSettled: false, isCalm: true)
    state.touch(3)
    #expect(looks(&state) == [3])
    state.schedule.noteCheck(of: 3, isSettled: false, isCalm: true)
    state.schedule.wake(3)
    #expect(looks(&state) == [3])
    state.schedule.noteCheck(of: 3, isSettled: false, isCalm: false)
    #expect(looks(&state) == [3])
  }

  @Test("each written partition is checked once per round and reported once as changed", arguments: [1, 64, 65, 1024])
  func manyPartitions(count: Int) {
    var schedule = TickSchedule(count: count)
    var (due, changed): ([Int], [Int]) = ([], [])
    schedule.takeDue(into: &due)
    schedule.takeChanged(into: &changed)
    #expect(due == Array(0..<count) && changed == due)
    for part in due { schedule.noteCheck(of: part, isSettled: true, isCalm: true) }
    let written = (0..<count).filter { $0 % 7 != 3 }
    for part in written { schedule.noteWrite(part) }
    (due, changed) = ([], [])
    for _ in 0..<TickSchedule.calmTicks {
      let before = due.count
      schedule.takeDue(into: &due)
      schedule.takeChanged(into: &changed)
      #expect(due.count - before <= count / 4 + 1)
    }
    #expect(due.sorted() == written && changed == written)
  }
}
