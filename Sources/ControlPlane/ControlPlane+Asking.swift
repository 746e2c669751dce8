import Topology

// What the process that runs this node asks of its cluster.
extension ControlPlane {
  /// Asks the cluster to move everything away from this node and to remove it; ends with `restart(.left)`.
  package func leave() {
    nextRequest = 0
    isLeaving = true
    nextHello = 0
    mayWantRequest = true
  }

  /// Asks the cluster to note that it takes writes, which rules out that it dissolves. Writes wait until
  /// `topology.takesWrites`.
  package func markWritten() {
    wantsWritten = true
    mayWantRequest = true
  }

  /// Requests an idempotent command. The next request, or any change of the topology, cancels it, so the caller must
  /// retry until the topology shows the result.
  package func request(_ command: TopologyCommand, now: UInt64) {
    pendingCommand = command.encoded()
    mayWantRequest = true
    nextRequest = min(nextRequest, now)
  }

  /// Stops retrying the requests that the topology has fulfilled or ruled out.
  func forgetObsoleteRequests() {
    abandonsRestore = abandonsRestore && parts.topology.awaitsData
    forgetMapRequests()
  }

  /// What this node's owners, candidates and promisers want: all of it, in place of what they wanted before. It is
  /// asked for at once and then again and again; whoever has nothing to request any more says so by an empty list.
  package func setPartitionRequests(_ partitionRequests: [PartitionRequest], now: UInt64) {
    guard partitionRequests != self.partitionRequests else { return }
    self.partitionRequests = partitionRequests
    mayWantRequest = true
    nextRequest = min(nextRequest, now)
  }
}
