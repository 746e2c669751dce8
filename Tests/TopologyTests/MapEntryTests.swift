import ServerWire
import Testing
import Wire

@testable import Topology

@Suite("The table of map settings")
struct MapEntryTests {
  private func proposal(_ number: Int, timeToLive: UInt64, in topology: Topology) -> MapEntry {
    var entry = MapEntry(name: Array("m\(number)".utf8), settings: topology.settings(of: Array("m\(number)".utf8)))
    if entry.settings.version == 0 { entry.settings.version = topology.maps.highestVersion }
    entry.settings.timeToLive = timeToLive
    return entry
  }

  @Test("an entry that was reset is reused, and a delayed proposal does not bring its map back")
  func reuse() {
    let member = Member(id: NodeID(high: 1, low: 2), name: "n", peer: .none, http: .none)
    var topology = Topology(
      founding: ClusterID(high: 1, low: 1), copies: 3, members: [member], voters: [member.id], index: LogIndex(1))
    topology.level = FeatureLevel.current
    func set(_ number: Int, _ timeToLive: UInt64) -> Bool {
      topology.set(proposal(number, timeToLive: timeToLive, in: topology))
    }
    let delayed = proposal(0, timeToLive: 1, in: topology)
    #expect((0..<1025).count { set($0, 1) } == 1024)
    #expect(set(0, 0) && set(1, 0) && set(2000, 1))
    #expect(topology.position(for: delayed) == nil)
    #expect(set(0, 1) && !set(2001, 1))
  }
}
