import Wire

extension Endpoint {
  /// Going on without lost nodes.
  static let recover = Endpoint(path: "v1/recover", route: .status, takesPost: true, role: .admin) {
    (core, request) throws(Problem) in
    try core.serveRecover(request.head, request.bytes, request.entry)
  }
}

// `POST /v1/recover?lost=`: an operator says that members are gone for good, where nothing proves it. Whoever is asked
// counts them as dead until it hears one of them, and tells the leader, if there is one; without a leader all nodes
// that are left must be asked, as `kvd recover` does.
extension Core {
  fileprivate mutating func serveRecover(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ entry: BatchEntry
  ) throws(Problem) {
    var names: [String] = []
    var concernsData = false
    try shard.readQuery(head, bytes, allowsRepeats: true) { (shard, word, value) throws(Problem) in
      if word.equals("data") {
        guard value.equals("true") else { throw Problem(.invalid, "data is true.") }
        concernsData = true
        return
      }
      guard word.equals("lost") else { throw shard.unknownParameter(word, known: "lost and data") }
      names += String(decoding: value, as: UTF8.self).split(separator: ",").map(String.init)
    }
    if concernsData {
      guard names.isEmpty else { throw Problem(.invalid, "data goes without lost.") }
      guard shard.cluster.view?.awaitedData != nil else { throw Problem(.conflict, "Nothing waits for a snapshot.") }
      let command = shard.turn.messages.copy(TopologyCommand.restore(.abandon).encoded())
      shard.effects.append(.setMap(command.baseAddress!, count: command.count))
      return respond(entry.connection, entry, OperationResult(status: .noContent))
    }
    guard !names.isEmpty, names.count <= Topology.maximumMembers else { throw .nobodyLost }
    guard let view = shard.cluster.view else { throw .nothingToRecover }
    guard let topology = view.topology, !view.isForming else { throw shard.noCluster }
    guard topology.stalledCount > 0 || !shard.cluster.hasLease else { throw .nothingToRecover }
    var lost: [Member] = []
    for name in names {
      let matches = topology.members.compactMap { $0 }.filter { "\($0.id)" == name || $0.label == name }
      // Of those of one name that are gone one may have been replaced by another.
      let missing = matches.filter { member in
        member.id != shard.cluster.node && view.health.first { $0.id == member.id }?.state != .healthy
      }
      guard !matches.isEmpty else { throw .notAMember }
      guard !missing.isEmpty else { throw .notLost }
      lost += missing
    }
    for member in lost { shard.effects.append(.giveUp(member.id)) }
    var json = JSONWriter()
    json.object {
      $0.array("lost") {
        for member in lost {
          $0.object {
            $0.add("name", member.label)
            $0.add("id", "\(member.id)")
          }
        }
      }
      $0.add("stalled", topology.stalledCount)
      $0.add("quorum", shard.cluster.hasLease)
    }
    respond(entry, json: json.finish())
  }
}

extension Problem {
  static var nothingToRecover: Problem {
    Problem(.conflict, "Nothing waits for lost nodes: every partition that was written has an owner. Nothing was changed.")
  }
  static var nobodyLost: Problem {
    Problem(.invalid, "lost names the members that are gone for good, by name or id, with commas between them.")
  }
  static var notAMember: Problem {
    Problem(.conflict, "A node that lost names is no member (see /v1/cluster). Nothing was changed.")
  }
  static var notLost: Problem {
    Problem(.conflict, "A node that lost names answers, so it isn't lost. Nothing was changed.")
  }
}

extension ControlPlane {
  /// Counts a member as dead for good, on an operator's word, until it is heard: what waits for it goes on without it.
  package func giveUp(_ node: NodeID, now: UInt64) {
    guard node != id, parts.hasTopology, parts.topology.slot(of: node) != nil else { return }
    successors.giveUp(node)
    strangers.giveUp()
    mayWantRequest = true
    nextRequest = min(nextRequest, now)
  }
}
