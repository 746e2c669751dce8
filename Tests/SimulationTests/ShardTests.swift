import Testing

@testable import Simulator

@Suite struct ShardTests {
  @Test("all promises hold when some cores have no partitions, and connections move", arguments: [UInt64](1...4))
  func promises(seed: UInt64) {
    var options = seed == 4 ? SimulationOptions.restarts(seed) : .wholeSwarm(seed)
    options.addConnectionCores()
    let report = World.run(options)
    #expect(report.violation == nil)
    #expect(report.convergence != nil)
    #expect((report.connectionMoves > 100) == options.movesConnections)
  }

  @Test("a cluster whose nodes all leave need not confirm reads of a partition that has lost its majority")
  func deserted() {
    var options = SimulationOptions.harsh(179_880_730_000_041)
    options.addConnectionCores()
    #expect(World.run(options).violation == nil)
  }
}
