import Basics
import Wire

/// The contents of `/v1/top` for one core, one node or the cluster. Counts cover the last `Limits.activitySeconds`.
package struct ActivityReport {
  /// The estimated requests for a key, map or log.
  package struct Traffic {
    /// What was requested.
    package var target: RequestTarget
    /// Identifies the target, even if its key is truncated.
    var hash: UInt64
    /// The estimates, and the number of samples that they are based on.
    package var reads: UInt64 = 0
    package var writes: UInt64 = 0
    package var writtenBytes: UInt64 = 0
    package var samples: UInt64 = 0
    /// The host that sent the most of them to any one core, and how many.
    package var client = PeerAddress.none
    var clientRequests: UInt64 = 0

    /// Reads and writes.
    package var requests: UInt64 { reads &+ writes }
    /// Whether the count is exact, or has too many samples to be a coincidence.
    package var isSignificant: Bool { samples >= 4 || samples == requests }

    mutating func add(_ other: Traffic) {
      reads &+= other.reads
      writes &+= other.writes
      writtenBytes &+= other.writtenBytes
      samples &+= other.samples
      if other.clientRequests > clientRequests { (client, clientRequests) = (other.client, other.clientRequests) }
    }
  }

  /// A key and the size of its value.
  package struct LargeKey {
    /// The key.
    package var target: RequestTarget
    var hash: UInt64
    /// The size of its value.
    package var bytes: UInt64
  }

  /// What a client's connection is doing. The names appear in `/v1/top`, and the numbers are sent between nodes.
  package enum ClientState: UInt8 {
    case idle, active, waiting, streaming
    /// The node waits for the client to read a response, or to send the rest of a request.
    case reading, sending
  }

  /// A client's connection.
  package struct Client {
    /// The two ends, and the protocol.
    package var node: NodeID
    package var address: PeerAddress
    package var isBinary: Bool
    package var state: ClientState
    /// Milliseconds since it connected, since it last transferred anything, and for which it has kept the node waiting.
    package var age: UInt64
    package var idle: UInt64
    package var stalled: UInt64
    /// Its estimated recent requests, those without a response yet, and the bytes queued for it.
    package var requests: UInt64
    package var pending: UInt64
    package var unsentBytes: UInt64

    /// Slow clients come first, then busy ones.
    var rank: Int { Int(stalled > 0 ? 1 << 60 + min(stalled, 1 << 50) : min(requests &+ pending, 1 << 50)) }
  }

  /// The node that made the report.
  package let node: NodeID
  /// Totals, which include what the lists omit.
  package var requests: UInt64 = 0
  package var slowCount: UInt64 = 0
  package var failedCount: UInt64 = 0
  package var connections: UInt64 = 0
  /// Whether `largestKeys` may still lack values that only a scan finds.
  package var isScanning = false
  /// The lists; see `sort`.
  package var hotKeys: [Traffic] = []
  package var maps: [Traffic] = []
  package var largestKeys: [LargeKey] = []
  package var slow: [RequestEvent] = []
  package var failed: [RequestEvent] = []
  package var clients: [Client] = []

  package init(node: NodeID) { self.node = node }

  /// Adds the report of another core or node.
  package mutating func merge(_ other: ActivityReport) {
    requests &+= other.requests
    slowCount &+= other.slowCount
    failedCount &+= other.failedCount
    connections &+= other.connections
    isScanning = isScanning || other.isScanning
    hotKeys = Self.combine(hotKeys + other.hotKeys)
    maps = Self.combine(maps + other.maps)
    // Two nodes report the same key while its partition changes its owner.
    let known = Set(largestKeys.map(\.hash))
    largestKeys += other.largestKeys.filter { !known.contains($0.hash) }
    slow += other.slow
    failed += other.failed
    clients += other.clients
  }

  /// Puts the most important rows of each list first, and drops those beyond a limit.
  package mutating func sort(rows: Int, trafficRows: Int) {
    // A single sample with a large weight says little, so one sample is discounted.
    func rank(_ row: Traffic) -> UInt64 { row.requests - row.requests / max(1, row.samples) }
    hotKeys = Array(hotKeys.sorted { rank($0) > rank($1) }.prefix(trafficRows))
    hotKeys.sort { $0.requests > $1.requests }
    maps = Array(maps.sorted { $0.requests > $1.requests }.prefix(trafficRows))
    largestKeys = Array(largestKeys.sorted { ($0.bytes, $0.hash) > ($1.bytes, $1.hash) }.prefix(rows))
    slow = Array(slow.sorted { $0.time > $1.time }.prefix(rows))
    failed = Array(failed.sorted { $0.time > $1.time }.prefix(rows))
    clients = Array(clients.sorted { $0.rank > $1.rank }.prefix(rows))
  }

  /// Adds up the rows of each target.
  static func combine(_ rows: [Traffic]) -> [Traffic] {
    var indices: [UInt64: Int] = Dictionary(minimumCapacity: rows.count)
    var sums: [Traffic] = []
    sums.reserveCapacity(rows.count)
    for row in rows {
      if let index = indices[row.hash] {
        sums[index].add(row)
      } else {
        indices[row.hash] = sums.count
        sums.append(row)
      }
    }
    return sums
  }
}
