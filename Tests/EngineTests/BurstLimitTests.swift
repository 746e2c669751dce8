import Testing

@testable import Engine

@Suite struct BurstLimitTests {
  @Test("a burst pauses until operations complete, or have been pending for long")
  func pauses() {
    var limit = BurstLimit()
    let steps: [(pending: Int, milliseconds: UInt64)] = [
      (525, 0), (675, 0), (450, 1), (675, 2), (675, 11), (675, 12), (1200, 13), (0, 14), (675, 15),
    ]
    let states = steps.map { step in
      limit.update(pending: step.pending, now: step.milliseconds * 1_000_000)
        ? "resumes" : limit.isReached ? "paused" : "open"
    }
    #expect(states == ["open", "paused", "resumes", "paused", "paused", "resumes", "open", "open", "paused"])
  }
}
