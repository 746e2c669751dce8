import ServerWire
import Topology
import Wire

// Addresses the outgoing messages, and turns them into effects.
extension ControlPlane {
  /// Sends a body to a node at an address, or to everybody.
  func send(
    _ body: BeaconBody, cluster: ClusterID, to destination: NodeID, at address: PeerAddress?, time: UInt64? = nil
  ) {
    // A founder doesn't know its own address, and a node that left has none.
    guard address != PeerAddress.none else { return }
    parts.news.sequence += 1
    parts.news.datagrams.countSent(body.kind)
    var beacon = Beacon(
      cluster: cluster, source: id, destination: destination, sequence: parts.news.sequence, body: body)
    if let time { (beacon.time, beacon.timeline) = (time, clock.timeline) }
    let bytes = beacon.encoded(key: keys.first)
    parts.news.effects.append(address.map { .send($0, bytes) } ?? .broadcast(bytes))
  }

  /// Tells a node that it does not belong to the cluster as this node knows it.
  func sendEviction(to node: NodeID, at address: PeerAddress) {
    send(.evicted(EvictionNotice(index: parts.topology.index)), cluster: cluster, to: node, at: address)
  }

  /// Where a member is reached: where the topology has it, unless it is heard from elsewhere and not from there. Else a
  /// wrong address could never be put right by members that make a majority only with the one that has it.
  func address(of node: NodeID) -> PeerAddress? {
    if !parts.news.roamers.isEmpty, let roamer = parts.news.roamers.first(where: { $0.id == node }) {
      return roamer.address
    }
    return home(of: node) ?? parts.news.heard.last { $0.id == node }?.address
  }

  /// Where the topology has a member, if it knows: a binary search.
  func home(of node: NodeID) -> PeerAddress? {
    var low = 0
    var high = parts.news.addresses.count
    while low < high {
      let middle = (low + high) / 2
      if parts.news.addresses[middle].id < node { low = middle + 1 } else { high = middle }
    }
    guard low < parts.news.addresses.count, parts.news.addresses[low].id == node,
      parts.news.addresses[low].address != .none
    else { return nil }
    return parts.news.addresses[low].address
  }

  func sendElection(_ now: UInt64) {
    guard !parts.raft.output.isEmpty else { return }
    // The two lists change places, so that each keeps its room; and it is taken from the end, so that none is copied.
    swap(&parts.news.electionOutput, &parts.raft.output)
    if parts.news.electionOutput.count > 1 { parts.news.electionOutput.reverse() }
    while let (to, message) = parts.news.electionOutput.popLast() {
      guard let address = address(of: to), !isExcluded(to) else { continue }
      send(.election(message), cluster: cluster, to: to, at: address, time: timestamp(for: message, now))
    }
  }

  func sendMembership() {
    guard parts.hasMembership else { return }
    if !parts.membership.changes.isEmpty {
      for change in parts.membership.changes { parts.news.effects.append(.event(.health(change.id, change.state))) }
      parts.membership.changes = []
    }
    guard !parts.membership.output.isEmpty else { return }
    swap(&parts.news.membershipOutput, &parts.membership.output)
    if parts.news.membershipOutput.count > 1 { parts.news.membershipOutput.reverse() }
    while let (to, address, body) = parts.news.membershipOutput.popLast() {
      send(body, cluster: cluster, to: to, at: address)
    }
  }
}
