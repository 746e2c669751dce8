import Basics
import ServerWire
import Topology
import Wire

// What the process tells a node that seeks a cluster, what that node tells people, and what passes between nodes that
// can't verify each other.
extension ControlPlane {
  /// Tells what the places of `--join` stand for now: before the first `tick`, and whenever that changes.
  package func setJoin(_ list: JoinList, now: UInt64) {
    if !hasCluster { discovery.update(list, now) }
  }

  /// Tells what this node has on its disk, before the first `tick`, and again when that is verified.
  package func offer(_ saved: Inventory, now: UInt64) { discovery.snapshots.update(saved, now: now) }

  /// The node has taken no datagrams so far, so it listens for other nodes from the beginning.
  package func restartListening(now: UInt64) { discovery.restartListening(now) }

  /// Has the cluster that loads this node's journal continue its time, on which the expiries in it depend.
  ///
  /// - Parameter earliest: the journal's last time. The machine may have booted with a clock that is behind.
  package func resumeTime(_ saved: JournalTime, notBefore earliest: UInt64, now: UInt64) {
    var time: JournalTime = saved
    let machineTime: UInt64 = discovery.clock.machineTime(now)
    time.clockError = min(saved.clockError, Int64(bitPattern: machineTime &- earliest))
    let estimate: UInt64 = machineTime &- UInt64(bitPattern: time.clockError)
    discovery.clock.own = TimeEstimate(time: estimate, rank: time.rank, savedUntil: earliest, now: now)
    journalTime = time
  }

  /// An operator wants to go on with the data that there is: without missing keepers, or with a partial restore.
  package func stopWaitingForData(now: UInt64) {
    guard hasCluster else { return discovery.stopWaiting(now) }
    (abandonsRestore, mayServeAlone) = (topology?.awaitsData == true, true)
    mayWantRequest = true
    nextRequest = min(nextRequest, now)
  }

  /// An operator chooses this node's data among several histories.
  package func keepOwnHistory() { if !hasCluster { discovery.snapshots.keepOwnHistory() } }

  /// What keeps this node from having a cluster, where that is for people to know.
  package var waiting: Waiting? { hasCluster ? nil : discovery.waiting.reported }

  /// Where a node of this cluster's name was heard lately that has another key, or only one of both has any.
  package var outsider: PeerAddress? { hasCluster ? discovery.outsiders.address : nil }

  /// A seeker's share: discovery, and the first word of a leader that took this node in.
  func seek(_ beacon: Beacon, _ address: PeerAddress, _ now: UInt64, _ chance: inout Chance) {
    switch beacon.body {
    case .hello(let hello):
      let before = discovery.outdatedBy?.level
      if beacon.cluster != .none, let choice = hello.notes.offer { discovery.snapshots.note(choice: choice, address) }
      discovery.receive(hello: hello, from: beacon.source, address, cluster: beacon.cluster, now, &chance)
      if beacon.cluster != .none, discovery.target?.cluster == beacon.cluster { observeTime(of: beacon, now) }
      if let level = discovery.outdatedBy?.level, level != before {
        parts.news.effects.append(.event(.outdated(level)))
      }
    case .propose(let founding): discovery.receive(propose: founding, from: beacon.source, address, now, &chance)
    case .promise(let reply): discovery.receive(promise: reply, from: beacon.source, now, &chance)
    case .decline(let reply): discovery.receive(decline: reply, now, &chance)
    case .abandon(let reply): discovery.receive(abandon: reply, from: beacon.source)
    case .founded(let founding): discovery.receive(founded: founding, from: beacon.source)
    case .election(let message):
      discovery.heard(cluster: beacon.cluster)
      takeFounding(now)
      if !parts.hasRaft, discovery.target?.cluster == beacon.cluster, isLeaders(message) {
        cluster = beacon.cluster
        parts.place(Raft(joining: id, settings: settings, now: now))
        parts.news.effects.append(.event(.joined(cluster)))
        nextHello = now
      }
      guard parts.hasRaft, beacon.cluster == cluster else { return ignore(.foreign, address, now) }
      participate(beacon, address, now, &chance)
    default: ignore(.foreign, address, now)
    }
    takeFounding(now)
  }

  /// Whether only a leader that replicates to this node sends it.
  private func isLeaders(_ message: ElectionMessage) -> Bool {
    switch message {
    case .append, .snapshot: true
    default: false
    }
  }

  /// Says what the node waits for, once it has for a while; once for each reason.
  func tellWaiting(_ now: UInt64) {
    guard let waiting = discovery.waiting.takeNews(now) else { return }
    parts.news.effects.append(.event(.waiting(waiting)))
  }

  /// Takes a datagram that can't be verified. Nodes of this cluster's name that seek one hear by the answer that there
  /// is one, and wait until their operator has given them its key.
  func glimpse(_ datagram: UnsafeRawBufferPointer, _ address: PeerAddress, _ now: UInt64) {
    guard let glimpse = HelloGlimpse(datagram), glimpse.nameHash == discovery.nameHash, glimpse.source != id else {
      return
    }
    discovery.outsiders.note(glimpse, address, own: id, now)
    guard hasCluster, !glimpse.isMember, discovery.outsiders.mayAnswer(now), let own = ownHello(now) else { return }
    send(.hello(own), cluster: cluster, to: glimpse.source, at: address)
  }
}
