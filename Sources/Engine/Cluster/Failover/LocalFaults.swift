import Wire

/// What a node has observed about its own links and cores. Heartbeats prove neither: they are datagrams of core 0.
package struct LocalFaults: Equatable, Sendable {
  /// A link over which nothing has arrived for longer than usual.
  package struct Link: Equatable, Sendable {
    /// The member at the other end.
    package let node: NodeID
    /// Whether reconnecting has not helped either. Otherwise the link is only suspected.
    package var isFailed: Bool
    /// Whether the last attempt to connect was refused, so that no process seems to listen there.
    package var isRefused = false

    package init(node: NodeID, isFailed: Bool, isRefused: Bool = false) {
      self.node = node
      self.isFailed = isFailed
      self.isRefused = isRefused
    }
  }

  /// In the order of the nodes' ids.
  package var links: [Link] = []
  /// Cores that have stopped taking turns.
  package var stalledCores: [Int] = []
  /// Whether the leader keeps this node in service despite a failed link, and has asked it to turn clients away.
  package var isDrained = false

  package init(links: [Link] = [], stalledCores: [Int] = []) {
    self.links = links.sorted { $0.node < $1.node }
    self.stalledCores = stalledCores
  }

  /// Combines the observations of all cores, on core 0. A stalled core's last observation is out of date.
  package init(merging cores: [LocalFaults]) {
    stalledCores = cores.first?.stalledCores ?? []
    let current = cores.indices.filter { !stalledCores.contains($0) }.flatMap { cores[$0].links }
    for link in current.sorted(by: { $0.node < $1.node }) {
      guard let last = links.last, last.node == link.node else {
        links.append(link)
        continue
      }
      links[links.count - 1].isFailed = last.isFailed || link.isFailed
      links[links.count - 1].isRefused = last.isRefused && link.isRefused
    }
  }

  /// Whether all links and cores work.
  package var isEmpty: Bool { links.isEmpty && stalledCores.isEmpty }

  /// The members to which a link has failed.
  package var unreachable: [NodeID] { links.filter(\.isFailed).map(\.node) }
}

/// A member's `LocalFaults` as the leader receives them.
struct FaultReport: Equatable, Sendable {
  var hasStalledCore = false
  /// The members to which links are suspected, and those to which they have failed.
  var suspected: [MemberSlot] = []
  var failed: [MemberSlot] = []

  var isEmpty: Bool { !hasStalledCore && linkCount == 0 }
  var linkCount: Int { suspected.count + failed.count }

  /// Flags u8 (1: a core is stalled), then a count u16 and slots u16: first of failed links, then of suspected ones.
  func encoded() -> [UInt8] {
    var writer = BeaconWriter()
    writer.u8(hasStalledCore ? 1 : 0)
    var room = ClusterLimits.reportedLinks
    for slots in [failed, suspected] {
      let count = min(slots.count, room)
      room -= count
      writer.u16(UInt16(count))
      for slot in slots.prefix(count) { writer.u16(slot) }
    }
    return writer.bytes
  }
}

extension FaultReport {
  init(_ faults: LocalFaults, in topology: Topology) {
    hasStalledCore = !faults.stalledCores.isEmpty
    for link in faults.links {
      guard let slot = topology.slot(of: link.node) else { continue }
      if link.isFailed { failed.append(slot) } else { suspected.append(slot) }
    }
  }

  init(decoding bytes: [UInt8]) throws(BeaconError) {
    self = try decode(bytes) { (reader) throws(BeaconError) in
      var report = FaultReport(hasStalledCore: try reader.u8() & 1 == 1)
      for _ in 0..<(try reader.u16()) { report.failed.append(try reader.u16()) }
      for _ in 0..<(try reader.u16()) { report.suspected.append(try reader.u16()) }
      return report
    }
  }
}
