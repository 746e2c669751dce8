import Testing

@testable import Engine

@Suite struct BurstLimitTests {
  @Test("a burst pauses until operations complete, or have been pending for long")
  func pauses() {
    var limit = BurstLimit()
    let steps: [(pending: Int, milliseconds: UInt64)] = [
      (700, 0), (900, 0), (600, 1), (900, 2), (900, 11), (900, 12), (1600, 13), (0, 14), (900, 15),
    ]
    let states = steps.map { step in
      limit.update(pending: step.pending, now: step.milliseconds * 1_000_000)
        ? "resumes" : limit.isReached ? "paused" : "open"
    }
    #expect(states == ["open", "paused", "resumes", "paused", "paused", "resumes", "open", "open", "paused"])
  }
}
