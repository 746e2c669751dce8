import Testing

@testable import Endpoints
@testable import Engine

@Suite struct WorkerPoolTests {
  @Test("a reply to a poll from before a restart is never taken for a current one")
  func staleReplies() {
    let pool = WorkerPool(JobTopic(map: [], type: [1]))
    pool.findSources { $0 % 4 }
    let stale = WorkerPool.Question(packed: pool.question(to: 3, takesOne: true).packed)
    #expect(pool.index(of: stale) == 3 && stale.takesOne)
    for version in UInt64(1)...600 {
      pool.restart(version: version)
      #expect(pool.index(of: stale) == nil)
      pool.findSources { $0 % 4 }
      let current = WorkerPool.Question(packed: pool.question(to: 3, takesOne: false).packed)
      #expect(pool.index(of: stale) == nil && pool.index(of: current) == 3 && !current.takesOne)
    }
  }
}
