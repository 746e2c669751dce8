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
    /// Whether it has failed although data still arrives, so that congestion may be the cause.
    package var isSlow = false

    package init(node: NodeID, isFailed: Bool, isRefused: Bool = false, isSlow: Bool = false) {
      self.isSlow = isSlow
      self.node = node
      self.isFailed = isFailed
      self.isRefused = isRefused
    }

    /// Whether it has failed, and carries nothing.
    package var isDead: Bool { isFailed && !isSlow }
  }

  /// Signs of packet loss or congestion, none of which is a fault by itself.
  package struct Traffic: Equatable, Sendable {
    /// The members whose links have delayed a ping, or have timed out, in the last second.
    package var delayed: [NodeID] = []
    package var timedOut: [NodeID] = []
    /// The members whose links are seconds behind, at whatever rate.
    package var behind: [NodeID] = []
    /// Whether some congested link has just moved data at an acceptable rate.
    package var isSaturated = false
    /// Bytes per second of all links in their busier direction, and those received on timely links and on the others.
    /// Only cores that have a delayed link count.
    package var totalRate = 0
    package var timelyRate = 0
    package var delayedRate = 0

    package init() {}

    /// Whether there is no such sign.
    package var isEmpty: Bool { self == Traffic() }

    fileprivate mutating func add(_ other: Traffic) {
      delayed = Set(delayed + other.delayed).sorted()
      timedOut = Set(timedOut + other.timedOut).sorted()
      behind = Set(behind + other.behind).sorted()
      isSaturated = isSaturated || other.isSaturated
      (totalRate, timelyRate) = (totalRate + other.totalRate, timelyRate + other.timelyRate)
      delayedRate += other.delayedRate
    }
  }

  /// What only the cores know about the node's readiness.
  package struct Resources: Equatable, Sendable {
    /// The members to which a link is up.
    package var linked: Set<NodeID> = []
    /// Until the node is ready: the median size of core 0's partitions in sync, and whether any member is full.
    package var partitionBytes: Int?
    package var hasFullNode = false

    package init() {}
  }

  /// In the order of the nodes' ids.
  package var links: [Link] = []
  /// Cores that have stopped taking turns.
  package var stalledCores: [Int] = []
  package var traffic = Traffic()
  package var resources = Resources()
  /// Whether the leader keeps this node in service despite a failed link, and has asked it to turn clients away.
  package var isDrained = false

  package init(links: [Link] = [], stalledCores: [Int] = []) {
    self.links = links.sorted { $0.node < $1.node }
    self.stalledCores = stalledCores
  }

  /// Combines the observations of all cores, on core 0. A stalled core's last observation is out of date.
  package init(merging cores: [LocalFaults]) {
    stalledCores = cores.first?.stalledCores ?? []
    let current = cores.indices.filter { !stalledCores.contains($0) }.map { cores[$0] }
    resources = current.first?.resources ?? Resources()
    for core in current.dropFirst() { resources.linked.formIntersection(core.resources.linked) }
    for core in current where !core.traffic.isEmpty { traffic.add(core.traffic) }
    for link in current.flatMap(\.links).sorted(by: { $0.node < $1.node }) {
      guard let last = links.last, last.node == link.node else {
        links.append(link)
        continue
      }
      links[links.count - 1].isSlow = (last.isSlow || link.isSlow) && !last.isDead && !link.isDead
      links[links.count - 1].isFailed = last.isFailed || link.isFailed
      links[links.count - 1].isRefused = last.isRefused && link.isRefused
    }
  }

  /// Whether all links and cores work.
  package var isEmpty: Bool { links.isEmpty && stalledCores.isEmpty }

  /// The members to which a link has failed.
  package var unreachable: [NodeID] { links.filter(\.isFailed).map(\.node) }
}
