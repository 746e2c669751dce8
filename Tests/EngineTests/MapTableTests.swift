import Testing
import Topology

@testable import Engine

@Suite struct MapTableTests {
  @Test("each map has its own settings, and others have none", arguments: [0, 1, 2, 7, 8, Topology.maximumMaps])
  func lookup(count: Int) {
    let names = (0..<count + 50).map { $0 == 1 ? [] : Array("map-\($0)".utf8) }
    var entries = names.prefix(count).map { MapEntry(name: $0, settings: MapSettings()) }
    for index in entries.indices { entries[index].settings.timeToLive = UInt64(index + 1) }
    var table = MapTable()
    _ = table.replace(with: entries)
    let found = names.map { name in name.withUnsafeBytes { table.settings(of: $0).timeToLive } }
    #expect(found == names.indices.map { $0 < count ? UInt64($0 + 1) : 0 })
  }
}
