import Testing

@testable import ControlPlane
@testable import Simulator
@testable import Topology

/// Clusters in several zones, of which one fails.
@Suite struct ZoneOutageTests {
  @Test("the loss of a zone loses no confirmed write and stalls no partition", arguments: [1, 4] as [UInt64])
  func outage(seed: UInt64) {
    let report = World.run(.zoneOutages(seed))
    #expect(report.violation == nil)
    #expect(report.faults.zoneLosses > 0 && report.longestStall > World.second / 2)
  }

  @Test("after any faults, copies and voters are spread over the zones again", arguments: [1, 2] as [UInt64])
  func faults(seed: UInt64) {
    var options = SimulationOptions.swarm(seed)
    options.addZones()
    #expect(World.run(options).violation == nil)
  }

  #if DEBUG
    static let catchers: Set<Violation.Invariant> = [.survivesZoneLoss]

    @Test("a planner that ignores zones is caught")
    func planner() {
      expectCaught("placesWithoutZones", by: Self.catchers, seeds: 1..<10) { seed in
        var options = SimulationOptions.zoneOutages(seed)
        options.settings.mutation = .placesWithoutZones
        return options
      }
    }
  #endif
}
