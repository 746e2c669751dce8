import Basics
import Topology
import Wire

// Who the nodes are and what they own, for clients that send their operations to owners. Each core answers by itself.
extension Core {
  /// The ring, if it isn't the one that is known; else nil, and the client waits for it.
  @inline(never)
  mutating func readRing(_ operation: UnsafePointer<Operation>, _ target: (inout Core) -> Requester) -> OperationResult?
  {
    let known = operation.pointee.options.range?.from ?? 0
    let timeout = UInt64(operation.pointee.options.timeout)
    guard known == shard.ringVersion, timeout > 0, !isShuttingDown, operations.postponed.count < limits.waitingAnswers
    else {
      return shard.ringResult(known: known)
    }
    shard.metrics.count(.readsParked)
    let token = operations.postponed.add(
      target(&self), .message, .readRing, operation.pointee.key.partition, deadline: monotonicMilliseconds + timeout,
      now: monotonicMilliseconds, result: shard.ringResult(known: known))
    operations.ringReaders.append(token)
    operations.dropRingReaders()
    return nil
  }

  /// The topology has changed: whoever waits for that is told.
  mutating func tellRing() {
    guard !operations.ringReaders.isEmpty else { return }
    let readers = operations.ringReaders
    operations.ringReaders = []
    let result = shard.ringResult(known: 0)
    for reader in readers { complete(reader, result) }
    shard.turn.scratch.reset()
  }

}

extension Shard {
  /// A core without a cluster has everything, for ever.
  fileprivate var ringVersion: UInt64 { max(cluster.routes.version, 1) }

  fileprivate func fill(_ page: inout RingPage) {
    guard !cluster.routes.entries.isEmpty else {
      page.nodes = [RingPage.Node(id: cluster.node, address: .none, name: Array(configuration.name.utf8))]
      page.owners = [UInt16](repeating: 0, count: partitionCount)
      return
    }
    var places = [UInt16](repeating: RingPage.nobody, count: cluster.routes.members.count)
    for (slot, member) in cluster.routes.members.enumerated() {
      guard let member else { continue }
      places[slot] = UInt16(page.nodes.count)
      page.nodes.append(
        RingPage.Node(
          id: member.id, address: member.peer, state: member.state.rawValue, name: Array(member.label.utf8),
          advertised: member.advertised.binary))
    }
    page.owners = cluster.routes.entries.map { entry in
      entry.isActive ? entry.owner.map { places[Int($0)] } ?? RingPage.nobody : RingPage.nobody
    }
  }

  fileprivate mutating func ringResult(known: UInt64) -> OperationResult {
    var page = RingPage(cluster: cluster.id, version: ringVersion)
    if known != page.version { fill(&page) }
    var result = OperationResult(status: .ok)
    result.value = turn.scratch.copy(page.bytes)
    return result
  }
}
