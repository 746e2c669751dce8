import Wire

// What the process that runs this node asks of its cluster.
extension ControlPlane {
  /// Asks the cluster to move everything away from this node and to remove it; ends with `restart(.left)`.
  package func leave() {
    isLeaving = true
    mayWantRequest = true
  }

  /// Asks the cluster to note that it takes writes, which rules out that it dissolves. Writes wait until
  /// `topology.takesWrites`.
  package func markWritten() {
    wantsWritten = true
    mayWantRequest = true
  }

  /// Asks for a command, as an owner that wants to resize does. One at a time: the next one replaces it. It is asked
  /// for again until the topology's version changes, so it must be one that can be applied twice.
  package func request(_ command: TopologyCommand) {
    pendingCommand = command.encoded()
    mayWantRequest = true
  }

  /// The same, without delay.
  package func request(_ command: TopologyCommand, now: UInt64) {
    request(command)
    nextRequest = min(nextRequest, now)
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
