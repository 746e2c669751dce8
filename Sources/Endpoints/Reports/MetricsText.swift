import ServerWire
import Topology

/// Writes the Prometheus text exposition format, version 0.0.4.
struct MetricsText {
  private(set) var bytes: [UInt8] = []

  /// Appends the HELP and TYPE lines that precede a metric's samples.
  mutating func describe(_ name: String, _ type: String, _ help: String) {
    add("# HELP \(name) \(help)")
    add("# TYPE \(name) \(type)")
  }

  /// Appends a line.
  mutating func add(_ line: String) {
    bytes.append(contentsOf: line.utf8)
    bytes.append(UInt8(ascii: "\n"))
  }

  /// Appends a line from its parts, without the cost of joining them first.
  mutating func add(_ series: String, _ labels: String, _ value: String) {
    bytes.append(contentsOf: series.utf8)
    bytes.append(contentsOf: labels.utf8)
    add(value)
  }

  /// Nanoseconds as decimal seconds.
  static func seconds(_ nanoseconds: UInt64) -> String {
    let fraction = String(nanoseconds % 1_000_000_000)
    let padded = String(repeating: "0", count: 9 - fraction.count) + fraction
    return "\(nanoseconds / 1_000_000_000).\(padded)"
  }

  /// A label's value with backslash, quote and line feed escaped.
  static func escape(_ text: String) -> String {
    var escaped = ""
    // Iterate over scalars: a quote followed by a combining mark is a single character.
    for scalar in text.unicodeScalars {
      switch scalar {
      case "\\": escaped += "\\\\"
      case "\"": escaped += "\\\""
      case "\n": escaped += "\\n"
      default: escaped.unicodeScalars.append(scalar)
      }
    }
    return escaped
  }
}

extension MetricsText {
  /// Appends the datagram counters. `words` has the layout of `DatagramCounts.append`.
  mutating func addDatagrams(_ words: ArraySlice<UInt64>) {
    describe("kvd_cluster_datagrams_total", "counter", "Control plane datagrams, by direction and kind.")
    for (direction, first) in [("sent", 0), ("received", DatagramCounts.kinds)] {
      for kind in BeaconKind.allCases {
        let count = words[words.startIndex + first + Int(kind.rawValue)]
        if count > 0 || kind == .hello {
          add("kvd_cluster_datagrams_total{direction=\"\(direction)\",kind=\"\(kind)\"} \(count)")
        }
      }
    }
    describe("kvd_cluster_datagrams_dropped_total", "counter", "Datagrams that could not be sent.")
    add("kvd_cluster_datagrams_dropped_total \(words[words.startIndex + 2 * DatagramCounts.kinds])")
  }
}
