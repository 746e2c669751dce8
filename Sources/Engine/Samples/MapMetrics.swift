import Basics
import ServerWire
import Topology
import Wire

/// The memory and evictions of the default map and of maps with settings, on one core or summed over all. Other maps
/// are left out, because clients can create any number of them.
package struct MapMetrics {
  /// By the map's name.
  package private(set) var maps: [String: (bytes: UInt64, evictions: UInt64)] = [:]

  /// The consumer groups of the logs that it owns; see `GroupScan`. They are not part of `bytes`.
  package var groups: [(name: [UInt8], report: GroupReport)] = []

  /// No maps.
  package init() {}

  init(_ table: borrowing MapTable, _ shard: borrowing Shard) {
    guard shard.store.partitionTotal > 0 else { return }
    for name in [[]] + table.entries.filter({ !$0.settings.isDefault }).map(\.name) {
      let usage = name.withUnsafeBytes { shard.store.mapCounts.usage(of: table.marked($0))?.pointee }
      let label = name.isEmpty ? "default" : String(decoding: name, as: UTF8.self)
      maps[label] = (UInt64(usage?.bytes ?? 0), UInt64(usage?.evictions ?? 0))
    }
  }

  /// The encoding that `add` takes. It has as many maps as fit into `Limits.summaryBytes`.
  var bytes: [UInt8] {
    var writer = BeaconWriter()
    for (name, usage) in maps.sorted(by: { $0.key < $1.key }) where writer.bytes.count < Limits.summaryBytes {
      writer.block(Array(name.utf8))
      writer.u64(usage.bytes)
      writer.u64(usage.evictions)
    }
    return writer.bytes
  }

  /// Adds the `bytes` of another core.
  package mutating func add(_ sample: RawSpan) {
    sample.withUnsafeBytes {
      var reader = BeaconReader($0)
      while let name = try? reader.block(), let bytes = try? reader.u64(), let evictions = try? reader.u64() {
        let label = String(decoding: name, as: UTF8.self)
        let sum = maps[label] ?? (0, 0)
        maps[label] = (sum.bytes + bytes, sum.evictions + evictions)
      }
    }
  }
}
