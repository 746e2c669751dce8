import Wire

// A core's place in the cluster.
extension Core {
  /// Takes the cluster's newest view; between `beginTurn` and `endTurn`, or before the first turn.
  package mutating func adopt(_ view: ClusterView) {
    runBatch()
    let wasForming = cluster.view?.isForming ?? true
    cluster.view = view
    cluster.hasExactFingerprints = cluster.permits(.exactFingerprints)
    store.isEvictionVetoed = !view.withoutEviction.isEmpty
    cluster.isLeaving = view.isLeaving
    // Its first lease is about to come.
    if wasForming, !view.isForming { cluster.leaseLost = monotonic }
    cluster.isRestoring = view.topology?.isRestoring == true
    cluster.isClosing = view.topology?.isClosing == true
    store.keepsRestoreMargin = view.topology?.keepers.isEmpty == false && !cluster.isRestoring
    store.setRestoring(cluster.isRestoring)
    let takesWrites = view.topology.map { $0.takesWrites || ($0.isRestoring && $0.isWritten) } == true
    let isOpen = takesWrites && !view.isForming && !cluster.isClosing
    let own = isOpen ? view.topology!.slot(of: view.identity.id) : nil
    if let own {
      view.topology!.partitions.withUnsafeBufferPointer { entries in
        for partition in 0..<partitionCount {
          cluster.owned[partition] = entries[partition].isActive && entries[partition].owner == own ? 1 : 0
        }
      }
    } else {
      cluster.owned.update(repeating: 0, count: partitionCount)
    }
    if let topology = view.topology {
      adopt(topology: topology, me: view.identity.id)
    } else {
      cluster.id = view.cluster
      cluster.life = ClusterState.life(of: view.cluster)
    }
    if view.isForming {
      if !wasForming || cluster.gate == .open { hold(.holdsAll) }
    } else if cluster.isClosing {
      releaseHeld()
      cluster.gate = .refusesAll
    } else if cluster.isRestoring {
      if cluster.gate == .open || cluster.gate == .holdsWrites { hold(.holdsAll) }
    } else if takesWrites {
      releaseHeld()
    } else if cluster.gate != .holdsWrites {
      releaseHeld()
      cluster.gate = .holdsWrites
    }
  }

  /// Whether the node may act as an owner in this turn.
  package var hasLease: Bool { cluster.hasLease }

  /// Takes how long the lease lasts, at the start of a turn, or within one that began without.
  @inline(__always)
  package mutating func renewLease(until end: UInt64) {
    var hasLease = monotonic < end
    #if DEBUG
      if configuration.mutation == .ignoresLease { hasLease = true }
    #endif
    if hasLease != cluster.hasLease { changeLease(hasLease) }
    // What the store removes by itself is a write like any other.
    store.isPassive = !hasLease
    cluster.writable = UnsafePointer(hasLease ? cluster.owned : cluster.none)
    if monotonic >= cluster.patience { endPatience() }
  }

  @inline(never)
  private mutating func changeLease(_ hasLease: Bool) {
    cluster.hasLease = hasLease
    if !hasLease { cluster.leaseLost = monotonic }
    // Those who wait for news would hear none from now on.
    if !hasLease, operations.held.hasReaders {
      for partition in partitions { operations.held.wake(PartitionID(UInt16(partition))) }
    }
    // What waited for the lease goes on.
    if hasLease, !operations.held.isEmpty { operations.held.nextTry = 0 }
  }

  /// How long an owner without a lease keeps what another node sent on to it, before it says that it isn't the owner:
  /// by then others have taken its place, and the sender knows them sooner than a node that is cut off.
  private static var ownersPatience: UInt64 { 2_000_000_000 }

  /// Whether the node has no lease, but lost it so lately that it may be because the cluster has no leader for a
  /// moment: operations wait for the next one instead of being refused. A cluster that has a majority has a leader long
  /// before `limits.clusterWait` is over.
  func awaitsLease(isRelayed: Bool = false) -> Bool {
    guard !cluster.hasLease, !isShuttingDown else { return false }
    let patience = UInt64(limits.clusterWait) * 1_000_000
    return monotonic < cluster.leaseLost + (isRelayed ? min(patience, Core.ownersPatience) : patience)
  }

  // MARK: Waiting for the cluster

  private mutating func hold(_ gate: ClusterGate) {
    cluster.gate = gate
    cluster.patience = monotonic + UInt64(limits.clusterWait) * 1_000_000
  }

  /// Whoever waited has waited long enough, or in vain since the node goes down: it is told so.
  @inline(never)
  mutating func endPatience() {
    guard cluster.gate == .holdsAll || cluster.gate == .holdsWrites else { return }
    let wasHoldingAll = cluster.gate == .holdsAll
    releaseHeld()
    if wasHoldingAll { cluster.gate = .refusesAll }
  }

  /// Lets what waits go on.
  private mutating func releaseHeld() {
    cluster.gate = .open
    cluster.patience = .max
    cluster.hasAskedForWrites = false
    forEachConnection { core, connection in core.unblock(connection) }
  }

  /// Whether a request has to wait for the cluster.
  @inline(never)
  mutating func mustWaitForCluster(_ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>) -> Bool {
    guard cluster.gate == .holdsAll || cluster.gate == .holdsWrites else { return false }
    let path = UnsafeRawBufferPointer(start: bytes + Int(head.pointee.path.offset), count: Int(head.pointee.path.count))
    guard Resource.route(path).concernsKeys else { return false }
    if cluster.gate == .holdsAll { return !cluster.isOwnRequest(head, bytes) }
    switch head.pointee.method {
    case .get, .head, .options: return false
    default: return mustWaitForWrites()
    }
  }

  /// The same for frames, which may hold reads and writes.
  @inline(never)
  mutating func mustFramesWaitForCluster() -> Bool {
    switch cluster.gate {
    case .open, .refusesAll: return false
    case .holdsAll: return true
    case .holdsWrites: return mustWaitForWrites()
    }
  }

  private mutating func mustWaitForWrites() -> Bool {
    // Without a lease it wouldn't be answered, and who goes down asks the cluster for nothing any more.
    guard cluster.hasLease || awaitsLease(), !isShuttingDown else { return false }
    if !cluster.hasAskedForWrites {
      cluster.hasAskedForWrites = true
      cluster.patience = monotonic + UInt64(limits.clusterWait) * 1_000_000
      effects.append(.askForWrites)
    }
    return true
  }

  // MARK: Refusing

  /// Why a write of a partition doesn't happen here.
  @inline(never)
  mutating func refuseWrite(_ operation: UnsafePointer<Operation>) -> Outcome {
    let outcome = refusalOfWrite(operation)
    if let staged = operation.pointee.staged, !replication.isUsed || !mayHold(outcome, operation) { discard(staged) }
    return outcome
  }

  private mutating func refusalOfWrite(_ operation: UnsafePointer<Operation>) -> Outcome {
    if cluster.isClosing { return Outcome(.closing) }
    let partition = operation.pointee.key.partition
    let mayKnowMore = cluster.gate != .open || cluster.routes.table[Int(partition.rawValue)].owner != Routes.own
    if operation.pointee.isRelayed && mayKnowMore { return wrongOwner(partition) }
    guard let view = cluster.view, let topology = view.topology, !view.isForming else { return Outcome(seeking) }
    guard cluster.hasLease else { return Outcome(cutOff) }
    let entry = topology.partitions[Int(partition.rawValue)]
    guard topology.takesWrites || topology.isRestoring else {
      return Outcome(isShuttingDown ? .goingDown : .notYetWritable(passes: false))
    }
    guard entry.isActive, let owner = entry.owner, let member = topology.members[Int(owner)] else {
      return Outcome(topology.isStalled(entry) ? .stalled : .fenced)
    }
    let sentence =
      "Not applied: partition \(partition.rawValue) of this key is owned by \(member.name) at "
      + "\(member.http). Send the write there."
    var outcome = Outcome(Problem(503, ""))
    outcome.value = turn.scratch.copy(Array(sentence.utf8))
    return outcome
  }
}

extension Core {
  /// What a write is told that this node must not take. One that leaves still has work: if it led, it hands that over
  /// first, and has no lease until it hears the next leader.
  var cutOff: Problem { isShuttingDown ? .goingDown : cluster.isLeaving ? .leaving : .readOnly }
  /// What a request is told that needs a cluster where there is none.
  var seeking: Problem {
    isShuttingDown ? .goingDown : cluster.isRestoring ? .restoring : cluster.isClosing ? .closing : .seeking
  }
}

extension Problem {
  static var seeking: Problem {
    Problem(503, "This node is still looking for its cluster (see /readyz?verbose). Try again shortly.")
  }
  static var restoring: Problem {
    Problem(503, "The cluster is restoring a snapshot (see /readyz?verbose). Try again shortly.")
  }
  static var closing: Problem { Problem(503, "Not applied: the cluster is saving its data and stops then.") }
  static var readOnly: Problem {
    Problem(
      503,
      """
      Not applied: this node is read-only, since it can't reach a majority of its cluster. Reads still work, and may \
      be stale.
      """,
      passes: true)
  }
  static func notYetWritable(passes: Bool) -> Problem {
    Problem(503, "Not applied: the cluster has not yet agreed to take writes. Try again shortly.", passes: passes)
  }
  static var stalled: Problem {
    Problem(
      503,
      """
      Not applied: too many of the nodes that hold this key's partition are down to tell what was written last. It \
      waits for them: see partitions in /v1/cluster.
      """
    )
  }
  static var stalledRead: Problem {
    Problem(
      503,
      """
      Too many of the nodes that hold this key's partition are down to tell its value. It waits for them: see \
      partitions in /v1/cluster.
      """
    )
  }
  static var fenced: Problem {
    Problem(503, "Not applied: this key's partition is changing its owner. Try again shortly.", passes: true)
  }
}
