import Basics
import ServerWire
import Wire

// The encoding between cores and nodes, which Frames.md specifies.
extension ActivityReport {
  /// Encodes the first rows of each list, or fewer if they exceed `Limits.summaryBytes`. More rows of traffic are
  /// included, because their order may change when reports are merged.
  package func encoded(rows: Int) -> [UInt8] {
    var (report, most) = (self, Limits.activityRows)
    while true {
      report.sort(rows: min(rows, most), trafficRows: most)
      let bytes = report.bytes
      if bytes.count <= Limits.summaryBytes { return bytes }
      most /= 2
    }
  }

  private var bytes: [UInt8] {
    var writer = BeaconWriter()
    writer.id(node)
    writer.words(requests, slowCount, failedCount, connections)
    writer.u8(isScanning ? 1 : 0)
    for rows in [hotKeys, maps] {
      writer.list(rows) { writer, row in
        writer.target(row.target)
        writer.words(row.hash, row.reads, row.writes, row.writtenBytes, row.samples)
        writer.address(row.client)
        writer.words(row.clientRequests)
      }
    }
    writer.list(largestKeys) { writer, row in
      writer.target(row.target)
      writer.words(row.hash, row.bytes)
    }
    for events in [slow, failed] { writer.list(events) { $0.event($1) } }
    writer.list(clients) { writer, row in
      writer.address(row.address)
      writer.raw([row.isBinary ? 1 : 0, row.state.rawValue])
      writer.words(row.age, row.idle, row.stalled, row.requests, row.pending, row.unsentBytes)
    }
    return writer.bytes
  }

  /// Ignores trailing bytes, so that later versions can add lists.
  package init(decoding bytes: UnsafeRawBufferPointer) throws(BeaconError) {
    var reader = BeaconReader(bytes)
    self.init(node: try reader.id())
    (requests, slowCount, failedCount, connections) = try (reader.u64(), reader.u64(), reader.u64(), reader.u64())
    isScanning = try reader.flag()
    for _ in try reader.rows() { hotKeys.append(try reader.traffic()) }
    for _ in try reader.rows() { maps.append(try reader.traffic()) }
    for _ in try reader.rows() {
      largestKeys.append(try LargeKey(target: reader.target(), hash: reader.u64(), bytes: reader.u64()))
    }
    for _ in try reader.rows() { slow.append(try reader.event(of: node)) }
    for _ in try reader.rows() { failed.append(try reader.event(of: node)) }
    for _ in try reader.rows() { clients.append(try reader.client(of: node)) }
  }
}

extension BeaconWriter {
  fileprivate mutating func words(_ values: UInt64...) { for value in values { u64(value) } }

  fileprivate mutating func list<Row>(_ rows: [Row], _ write: (inout BeaconWriter, Row) -> Void) {
    u16(UInt16(rows.count))
    for row in rows { write(&self, row) }
  }

  fileprivate mutating func target(_ target: RequestTarget) {
    block(target.name)
    u8(target.isLog ? 1 : 0)
    block(target.key)
    u8(target.isTruncated ? 1 : 0)
  }

  fileprivate mutating func event(_ event: RequestEvent) {
    u64(event.time)
    address(event.client)
    u8(event.route.rawValue)
    target(event.target)
    u16(event.status)
    u64(event.milliseconds)
    u8(event.delay.rawValue)
    block(event.message)
  }
}

extension BeaconReader {
  fileprivate mutating func rows() throws(BeaconError) -> Range<Int> { try 0..<count16(atMost: Limits.summaryEntries) }

  fileprivate mutating func target() throws(BeaconError) -> RequestTarget {
    try RequestTarget(name: block(), isLog: flag(), key: block(), isTruncated: flag())
  }

  fileprivate mutating func traffic() throws(BeaconError) -> ActivityReport.Traffic {
    try ActivityReport.Traffic(
      target: target(), hash: u64(), reads: u64(), writes: u64(), writtenBytes: u64(), samples: u64(),
      client: address(), clientRequests: u64())
  }

  fileprivate mutating func event(of node: NodeID) throws(BeaconError) -> RequestEvent {
    try RequestEvent(
      time: u64(), node: node, client: address(), route: Route(rawValue: u8()) ?? .other, target: target(),
      status: u16(), milliseconds: u64(), delay: Delay(rawValue: u8()) ?? .none, message: block())
  }

  fileprivate mutating func client(of node: NodeID) throws(BeaconError) -> ActivityReport.Client {
    try ActivityReport.Client(
      node: node, address: address(), isBinary: flag(), state: .init(rawValue: u8()) ?? .active, age: u64(),
      idle: u64(), stalled: u64(), requests: u64(), pending: u64(), unsentBytes: u64())
  }
}
