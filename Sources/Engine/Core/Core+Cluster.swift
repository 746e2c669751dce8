import Basics
import Journal
import ServerWire
import Topology
import Wire

// A core's place in the cluster.
extension Core {
  /// Takes the cluster's newest view; between `beginTurn` and `endTurn`, or before the first turn.
  package mutating func adopt(_ view: ClusterView) {
    runBatch()
    let wasForming = shard.cluster.view?.isForming ?? true
    endpoints.viewChanged(from: shard.cluster.view, to: view, now: monotonic)
    shard.cluster.view = view
    shard.cluster.hasExactFingerprints = shard.cluster.permits(.exactFingerprints)
    keyspace.results.sessions.freesResults = shard.cluster.view?.topology?.permits(.sessions) ?? true
    shard.store.isEvictionVetoed = !view.withoutEviction.isEmpty
    shard.cluster.isLeaving = view.isLeaving
    shard.journalState.isUnexpectedlyAlone = view.isUnexpectedlyAlone
    keyspace.maps.setSyncsAllMaps(view.mustSyncAllWrites && !shard.configuration.journalBug.is(.skipsSyncWhileLeaving))
    // Its first lease is about to come.
    if wasForming, !view.isForming { shard.cluster.leaseLost = monotonic }
    shard.cluster.isRestoring = view.topology?.isRestoring == true
    shard.cluster.isClosing = view.topology?.isClosing == true
    shard.store.keepsRestoreMargin = view.topology?.keepers.isEmpty == false && !shard.cluster.isRestoring
    shard.store.setRestoring(shard.cluster.isRestoring)
    let takesWrites = view.topology.map { $0.takesWrites || ($0.isRestoring && $0.isWritten) } == true
    let isOpen = takesWrites && !view.isForming && !shard.cluster.isClosing
    let own = isOpen ? view.topology!.slot(of: view.identity.id) : nil
    if let own {
      view.topology!.partitions.withUnsafeBufferPointer { entries in
        for partition in 0..<partitionCount {
          shard.cluster.owned[partition] = entries[partition].isActive && entries[partition].owner == own ? 1 : 0
        }
      }
    } else {
      shard.cluster.owned.update(repeating: 0, count: partitionCount)
    }
    if let topology = view.topology {
      adopt(topology: topology, me: view.identity.id)
      keyspace.maps.applyPolicies(to: &shard.store)
    } else {
      shard.cluster.id = view.cluster
      shard.cluster.life = ClusterState.life(of: view.cluster)
    }
    if view.isForming {
      if !wasForming || shard.cluster.gate == .open { hold(.holdsAll) }
    } else if shard.cluster.isClosing {
      releaseHeld()
      shard.cluster.gate = .refusesAll
    } else if shard.cluster.isRestoring {
      if shard.cluster.gate == .open || shard.cluster.gate == .holdsWrites { hold(.holdsAll) }
    } else if takesWrites {
      releaseHeld()
    } else if shard.cluster.gate != .holdsWrites {
      releaseHeld()
      shard.cluster.gate = .holdsWrites
    }
  }

  /// Whether the node may act as an owner in this turn.
  package var hasLease: Bool { shard.cluster.hasLease }

  /// Takes how long the lease lasts, at the start of a turn, or within one that began without.
  @inline(__always)
  package mutating func renewLease(until end: UInt64) {
    var hasLease = monotonic < end
    #if DEBUG
      if shard.configuration.mutation == .ignoresLease { hasLease = true }
    #endif
    if hasLease != shard.cluster.hasLease { changeLease(hasLease) }
    shard.cluster.leaseEnd = end
    // What the store removes by itself is a write like any other.
    shard.store.isPassive = !hasLease
    shard.cluster.writable = UnsafePointer(hasLease ? shard.cluster.owned : shard.cluster.none)
    if monotonic >= shard.cluster.waitDeadline { endClusterWait() }
  }

  @inline(never)
  private mutating func changeLease(_ hasLease: Bool) {
    shard.cluster.hasLease = hasLease
    shard.store.leases.resume(at: wall)
    // The machine may have been paused with the clock that limits the age of cached copies.
    keyspace.cachedCopies.invalidateAll(now: monotonicMilliseconds)
    // After a stall that was long ago. The writes that have queued up since must be refused, not applied minutes late.
    if !hasLease { shard.cluster.leaseLost = min(monotonic, shard.cluster.leaseEnd) }
    // Those who wait for news would hear none from now on.
    if !hasLease {
      operations.readers.wakeAll { _ in true }
      operations.lines.noteOwnersChanged()
    }
    operations.readers.leaseDeadline =
      hasLease ? .max : shard.cluster.leaseLost + UInt64(limits.clusterWait) * 1_000_000
    // What waited for the lease goes on.
    if hasLease { operations.retryOwners(shard.cluster.routes) }
  }

  // MARK: Waiting for the cluster

  private mutating func hold(_ gate: ClusterGate) {
    shard.cluster.gate = gate
    shard.cluster.waitDeadline = monotonic + UInt64(limits.clusterWait) * 1_000_000
  }

  /// Whoever waited has waited long enough, or in vain since the node goes down: it is told so.
  @inline(never)
  mutating func endClusterWait() {
    guard shard.cluster.gate == .holdsAll || shard.cluster.gate == .holdsWrites else { return }
    let wasHoldingAll = shard.cluster.gate == .holdsAll
    releaseHeld()
    if wasHoldingAll { shard.cluster.gate = .refusesAll }
  }

  /// Lets what waits go on.
  private mutating func releaseHeld() {
    shard.cluster.gate = .open
    shard.cluster.waitDeadline = .max
    shard.cluster.hasAskedForWrites = false
    forEachConnection { core, connection in core.connections.unblock(connection, &core.shard) }
  }

  /// Whether a request has to wait for the cluster.
  @inline(never)
  mutating func mustWaitForCluster(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) -> Bool {
    guard shard.cluster.gate == .holdsAll || shard.cluster.gate == .holdsWrites else { return false }
    let path = UnsafeRawBufferPointer(start: bytes + Int(head.pointee.path.offset), count: Int(head.pointee.path.count))
    guard Resource.route(path, endpointTable).concernsKeys else { return false }
    if shard.cluster.gate == .holdsAll { return !shard.cluster.isOwnRequest(head, bytes) }
    switch head.pointee.method {
    case .get, .head, .options: return false
    default: return shard.mustWritesWaitForCluster()
    }
  }

  // MARK: Refusing

  /// Why a write of a partition doesn't happen here.
  @inline(never)
  mutating func refuseWrite(_ operation: UnsafePointer<Operation>) -> OperationResult {
    let result = shard.refusalOfWrite(operation)
    if let staged = operation.pointee.staged, !shard.isReplicated || !mayHold(result, operation) {
      shard.discard(staged)
    }
    return result
  }

}

extension Shard {
  fileprivate mutating func refusalOfWrite(_ operation: UnsafePointer<Operation>) -> OperationResult {
    if cluster.isClosing { return OperationResult(.closing) }
    let partition = operation.pointee.key.partition
    let mayKnowMore =
      cluster.gate != .open || cluster.routes.table[Int(partition.rawValue)].owner != Routes.own
    if operation.pointee.isRelayed && mayKnowMore { return wrongOwner(partition) }
    guard let view = cluster.view, let topology = view.topology, !view.isForming else {
      return OperationResult(noCluster)
    }
    guard cluster.hasLease else { return OperationResult(noLease) }
    let entry = topology.partitions[Int(partition.rawValue)]
    guard topology.takesWrites || topology.isRestoring else {
      return OperationResult(isShuttingDown ? .goingDown : .notYetWritable(isTransient: false))
    }
    guard entry.isActive, let owner = entry.owner, let member = topology.members[Int(owner)] else {
      return OperationResult(topology.isStalled(entry) ? .stalled : .fenced)
    }
    let message =
      "Not applied: partition \(partition.rawValue) of this key is owned by \(member.name) at "
      + "\(member.clientHTTP). Send the write there."
    return OperationResult(turn.problem(.unavailable, message))
  }
}
