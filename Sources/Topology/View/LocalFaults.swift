import ServerWire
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
