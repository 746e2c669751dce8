import Basics
import Engine
import ServerWire
import Topology
import Wire

extension NodeReport {
  /// All warnings for the operator, as shown by `/readyz?verbose`, `/health`, `/v1/cluster` and `kvd ls`.
  var warnings: [Warning] {
    let ofNode = memoryWarnings() + nodeWarnings.map(\.warning)
    guard let view else { return ofNode }
    let ofMemory = ofNode + evictionWarnings(view)
    return ofMemory + waitingWarnings(view) + keyWarnings(view) + rivalWarnings(view) + quorumWarnings(view)
      + stallWarnings(view) + retainedMemberWarnings
      + copyWarnings(view) + capacityWarnings(view) + replicaWarnings(view) + sizeWarnings(view)
      + ZoneReport.warnings(view) + departureWarnings(view)
      + clockWarnings(view) + view.snapshotWarnings
  }

  /// The warnings that only this node can detect.
  var nodeWarnings: [NodeWarning] {
    let unready =
      view?.progress.wasReady == true || !hasQuorum ? nil : view?.progress.readiness?.warning(node: nodeName)
    return faultWarnings + stalledCopies.warnings(node: nodeName, members: members)
      + (unready.map { [NodeWarning(kind: .unready, reason: $0.reason, text: $0.text)] } ?? [])
  }

  private func memoryWarnings() -> [Warning] {
    let names = fullNodes.joined(separator: ", ")
    guard !names.isEmpty else { return [] }
    let verb = fullNodes.count == 1 ? "has" : "have"
    return [Warning(name: "memory", text: "Writes are refused: \(names) \(verb) no memory left. \(FullNodes.help)")]
  }

  /// The end of a warning about missing nodes: their names, and what the operator can do.
  private static func remedy(_ names: [String]) -> String {
    let nodes = names.isEmpty ? "their nodes" : names.sorted().joined(separator: ", ")
    return "waiting for \(nodes). Restart them with their data directories. If their data is gone, run kvd recover."
  }

  private func quorumWarnings(_ view: ClusterView) -> [Warning] {
    guard let topology = view.topology, !view.isForming, !hasLease, view.leader == nil else { return [] }
    let missing = view.health.filter { $0.state == .unhealthy }.compactMap { topology.member($0.id) }.map(\.label)
    guard !missing.isEmpty else { return [] }
    return [
      Warning(name: "quorum", text: "Writes require a majority of the cluster: \(Self.remedy(missing))")
    ]
  }

  private func stallWarnings(_ view: ClusterView) -> [Warning] {
    guard let topology = view.topology, topology.members.contains(where: { $0?.state == .down }) else { return [] }
    var count = 0
    var missing: [MemberSlot] = []
    for entry in topology.partitions where topology.isStalled(entry) || topology.awaitsCopies(entry) {
      count += 1
      // The floor falls only when all missing members are given up, not just the holders.
      for slot in entry.isActive ? topology.members.indices.map(MemberSlot.init) : Array(entry.holders)
      where topology.members[Int(slot)]?.state == .down && !missing.contains(slot) {
        missing.append(slot)
      }
    }
    guard count > 0 else { return [] }
    let names = missing.sorted().compactMap { topology.members[Int($0)] }.map(\.label)
    let subject = count == 1 ? "1 partition accepts" : "\(count) partitions accept"
    return [
      Warning(
        name: "stalled",
        text: "\(subject) no writes, since too few of the nodes that hold them are up: \(Self.remedy(names))"
          + (topology.stalledCount == 0 ? " Adding a node also helps." : ""))
    ]
  }

  private func clockWarnings(_ view: ClusterView) -> [Warning] {
    guard view.clockError != 0 else { return [] }
    let side = view.clockError > 0 ? "ahead of" : "behind"
    return [
      Warning(
        name: "clock",
        text:
          "The clock of \(nodeName)'s machine is \(view.clockError.magnitude) s \(side) the cluster's time. "
          + "Values still expire on time. Check the machine's time synchronisation.")
    ]
  }

  private func rivalWarnings(_ view: ClusterView) -> [Warning] {
    let preferred = view.preferredRival
    return view.rivals.map {
      guard !$0.isDisplaced else {
        return Warning(
          name: "rivals",
          text: "The nodes of an older cluster with the same name wait with their data, one of them at \($0.address). "
            + "To use that data, stop this cluster and empty its directories. "
            + "To discard it, run kvd recover on one of them.")
      }
      guard !$0.isSilent else {
        return Warning(
          name: "rivals",
          text: "Another cluster with the same name was at \($0.address), but is silent now. "
            + "If it has stopped, this warning ends within a minute.")
      }
      let size = $0.size > 0 ? " of \($0.size) node\($0.size == 1 ? "" : "s")" : ""
      let use = $0.isLed ? "clients should use \($0 == preferred ? "that" : "this") one" : "it has no leader"
      let junior: String =
        view.topology.flatMap($0.outranks).map { $0 ? "this cluster" : "that cluster" } ?? "the newer one"
      // After a split, both sides report the original ID.
      let rival: String = $0.cluster.low == view.cluster.low ? "a separate group" : "\($0.cluster)"
      return Warning(
        name: "rivals",
        text:
          "Another cluster with the same name, \(rival)\(size), is at \($0.address): \(use). Back up what you "
          + "need from \(junior), then restart its nodes so that they join the other.")
    }
  }
}

// MARK: Warnings that depend only on the view

private func waitingWarnings(_ view: ClusterView) -> [Warning] {
  view.waiting.map { [Warning(name: "waiting", text: "This node is waiting for its cluster. \($0.advice)")] } ?? []
}

private func keyWarnings(_ view: ClusterView) -> [Warning] {
  guard let address = view.outsider else { return [] }
  return [
    Warning(
      name: "key",
      text: "A node at \(address) has the same cluster name but a different key: give all nodes the same "
        + "--cluster-key-file, or give that node a different --cluster name.")
  ]
}

private func evictionWarnings(_ view: ClusterView) -> [Warning] {
  guard let topology = view.topology, topology.members.contains(where: { $0?.evicts == true }) else { return [] }
  let others = view.withoutEviction.map(\.label)
  guard !others.isEmpty else { return [] }
  let names = others.joined(separator: ", ")
  return [
    Warning(
      name: "evict", text: "Nothing is evicted until all nodes have --evict lru. Without it: \(names).")
  ]
}

/// Warns while the loss of one more node could stop writes.
private func copyWarnings(_ view: ClusterView) -> [Warning] {
  guard let topology = view.topology, topology.isWritten, !view.isForming else { return [] }
  let thin = topology.thinCount
  guard thin > 0 || topology.hasBrittleMajority else { return [] }
  let what =
    thin > 0 ? "\(thin) of \(partitionCount) partitions are under-replicated" : "The cluster has too few voters"
  return [Warning(name: "copies", text: what + ": until they are restored, the loss of another node may stop writes.")]
}

/// Names the members that have too little memory for the configured number of copies.
private func capacityWarnings(_ view: ClusterView) -> [Warning] {
  guard let topology = view.topology, !view.isForming, topology.reducedCount > 0 else { return [] }
  let names = topology.smallMembers.map(\.label).joined(separator: ", ")
  return [
    Warning(
      name: "memory",
      text:
        "\(topology.reducedCount) of \(partitionCount) partitions have fewer than \(topology.copies) copies, since "
        + "there is too little memory for more on \(names): raise --memory there, or add a node.")
  ]
}

/// Warns if members disagree about `--replicas`, or if the cluster cannot adopt the value yet.
private func replicaWarnings(_ view: ClusterView) -> [Warning] {
  guard let topology = view.topology, !view.isForming else { return [] }
  if let dispute = topology.copyDispute {
    return [
      Warning(
        name: "replicas",
        text:
          "Nodes were started with different --replicas, \(dispute): the cluster keeps \(topology.copies) until all "
          + "of them agree.")
    ]
  }
  let own = min(view.identity.replicas, UInt8(Topology.maximumCopies))
  guard own > 0, own != topology.copies, !topology.permits(.copies) else { return [] }
  return [
    Warning(
      name: "replicas",
      text:
        "This node was started with --replicas \(own), but the cluster uses \(topology.copies): this can change once "
        + "all nodes run version 0.2 or later.")
  ]
}

private func sizeWarnings(_ view: ClusterView) -> [Warning] {
  guard view.topology?.memberCount == 2 else { return [] }
  return [Warning(name: "size", text: "A cluster of two nodes can't fail over safely: add a third.")]
}

/// While the node is leaving, reports the data that other members have yet to receive.
private func departureWarnings(_ view: ClusterView) -> [Warning] {
  guard let departure = view.departure, view.topology?.isClosing != true else { return [] }
  guard !departure.isEmpty else {
    return view.departureAdvice.map { [Warning(name: "leaving", text: $0)] } ?? []
  }
  return [Warning(name: "leaving", text: departure.sentence(hasLeader: view.leader != nil))]
}
