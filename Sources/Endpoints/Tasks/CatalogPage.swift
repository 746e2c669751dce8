import Basics
import Engine
import Topology
import Wire

/// A page of `/v1/maps` or `/v1/logs`, merged from the summaries of all cores.
struct CatalogPage {
  let limit: Int
  /// Partitions that no reachable node has.
  var missingPartitions = 0
  private(set) var staleness = Staleness.none
  private var hasUntrackedKeys = false
  /// The first entries so far, sorted by name.
  private var entries: [Summary.Entry] = []
  /// The last name of the page, if more follow. Some summary was truncated there, so later counts would be too low.
  private var next: [UInt8]?

  init(limit: Int) { self.limit = limit }

  /// Merges a summary. The values of entries with the same name are added.
  mutating func add(_ summary: Summary) {
    if summary.staleness.rawValue > staleness.rawValue { staleness = summary.staleness }
    hasUntrackedKeys = hasUntrackedKeys || summary.hasUntrackedKeys
    if summary.isTruncated, let last = summary.entries.last?.name, isOnPage(last) { next = last }
    var merged: [Summary.Entry] = []
    var (old, new) = (entries[...], summary.entries[...])
    while let entry = Self.popFirst(&old, &new), isOnPage(entry.name) {
      guard merged.count < limit else {
        next = merged.last?.name
        break
      }
      merged.append(entry)
    }
    entries = merged
  }

  private func isOnPage(_ name: [UInt8]) -> Bool { next?.lexicographicallyPrecedes(name) != true }

  private static func popFirst(
    _ left: inout ArraySlice<Summary.Entry>, _ right: inout ArraySlice<Summary.Entry>
  ) -> Summary.Entry? {
    guard let a = left.first, let b = right.first else { return left.popFirst() ?? right.popFirst() }
    guard a.name == b.name else { return a.name.lexicographicallyPrecedes(b.name) ? left.popFirst() : right.popFirst() }
    left.removeFirst()
    right.removeFirst()
    return Summary.Entry(name: a.name, values: zip(a.values, b.values).map { $0 &+ $1 })
  }

  /// The body of `/v1/maps`.
  func mapsText(_ maps: [MapEntry]) -> [UInt8] {
    var settings: [[UInt8]: MapSettings] = [:]
    for map in maps { settings[map.name.isEmpty ? Array("default".utf8) : map.name] = map.settings }
    return text("maps") { json, entry in
      json.add("keys", entry.values.first ?? 0)
      json.add("settings", json: settings[entry.name, default: MapSettings()].json)
      guard entry.values.count >= 3 else { return }
      json.add("bytes", entry.values[1])
      json.add("evictions", entry.values[2])
      if entry.values.count > 3, entry.values[3] > 0 { json.add("index_bytes", entry.values[3]) }
    }
  }

  /// The body of `/v1/logs`.
  func logsText() -> [UInt8] {
    text("logs") { json, entry in
      guard let log = LogSummary(values: entry.values) else { return }
      json.add("messages", log.last &+ 1 &- log.first)
      json.add("bytes", log.bytes)
      json.add("first", log.first)
      json.add("last", log.last)
      json.add("keep", json: log.settings.limitsJSON)
      if log.groups > 0 { json.add("groups", log.groups) }
    }
  }

  private func text(_ member: String, _ details: (inout JSONWriter, Summary.Entry) -> Void) -> [UInt8] {
    var json = JSONWriter()
    json.object {
      $0.array(member) {
        for entry in entries {
          $0.object {
            $0.add("name", String(decoding: entry.name, as: UTF8.self))
            details(&$0, entry)
          }
        }
      }
      $0.add("next", next.map { String(decoding: $0, as: UTF8.self) })
      $0.array("warnings") { for warning in warnings { $0.add(nil, warning) } }
    }
    return json.finish()
  }

  private var warnings: [String] {
    var warnings: [String] = []
    if missingPartitions > 0 {
      warnings.append(
        "The list is incomplete: \(missingPartitions) of \(partitionCount) partitions have no reachable replica.")
    }
    if hasUntrackedKeys {
      warnings.append(
        "The list is incomplete: the cluster has had more than \(Limits.countedMaps) maps at a time, so some keys are "
          + "not counted.")
    }
    return warnings
  }
}
