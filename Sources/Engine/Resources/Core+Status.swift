import Wire

extension Endpoint {
  /// Whether the process answers.
  static let live = Endpoint(path: "livez", route: .probe) { (core, request) throws(Problem) in
    core.respond(request.entry, text: "ok\n")
  }

  /// Whether the node should get requests.
  static let ready = Endpoint(path: "readyz", route: .probe) { (core, request) throws(Problem) in
    try core.serveReady(request.head, request.bytes, request.entry)
  }

  /// How the node and its cluster are.
  static let health = Endpoint(path: "health", route: .probe) { (core, request) throws(Problem) in
    core.respondHealth(request.entry)
  }
}

// What the node says of itself and of its cluster. It is what this node knows, which may be old on a node that is cut
// off: `quorum` says so.
extension Core {
  private func label(_ id: NodeID?, _ topology: Topology?) -> String? {
    guard let id else { return nil }
    if id == shard.cluster.node { return shard.configuration.name }
    return topology?.member(id).map(\.label) ?? id.short
  }

  /// Whether this node leads: the goose, of which there is exactly one where a majority is.
  var isLeader: Bool {
    guard let view = shard.cluster.view else { return true }
    return view.role == .leader && shard.cluster.hasLease
  }

  private func appendNode(to json: inout JSONWriter) {
    let view = shard.cluster.view
    json.object("node") {
      $0.add("name", shard.configuration.name)
      $0.add("id", "\(shard.cluster.node)")
      $0.add("state", state)
      if let waiting = shard.cluster.view?.waiting { $0.add("waiting", waiting.sentence) }
    }
    json.add("leader", view == nil ? shard.configuration.name : label(view?.leader, view?.topology))
    appendCluster(to: &json)
    json.add("epoch", view == nil ? 1 : view?.topology?.version ?? 0)
    json.add("quorum", hasQuorum)
  }

  private func appendCluster(to json: inout JSONWriter) {
    let view = shard.cluster.view
    json.object("cluster") {
      $0.add("name", view?.identity.clusterName ?? "kvd")
      $0.add("id", view.map { $0.cluster == .none ? nil : "\($0.cluster)" } ?? "\(shard.cluster.node)")
    }
  }

  /// Whether the node reaches a majority: it may act as an owner.
  var hasQuorum: Bool { shard.cluster.view.map { !$0.isForming && shard.cluster.hasLease } ?? true }

  /// The node's own state in a word.
  private var state: String {
    guard let view = shard.cluster.view else { return "active" }
    guard let topology = view.topology else { return view.cluster == .none ? "seeking" : "joining" }
    guard let own = topology.member(shard.cluster.node) else { return "joining" }
    return "\(own.state)"
  }

  // MARK: GET /

  func statusText() -> [UInt8] {
    var json = JSONWriter()
    json.object {
      $0.add("status", isLeader ? "goose" : "duck")
      appendNode(to: &$0)
      $0.add("version", shard.configuration.version)
      $0.add("cores", shard.coreCount)
      $0.add("uptime_seconds", uptime)
    }
    return json.finish()
  }

  // MARK: GET /health

  /// Answers with 503 while the node is read-only.
  mutating func respondHealth(_ entry: BatchEntry) {
    let view = shard.cluster.view
    let stalled = view?.topology?.stalledCount ?? 0
    var isDegraded = view?.rivals.isEmpty == false || stalled > 0 || shard.cluster.isRestoring
    var nodes: [(name: String, id: NodeID, health: HealthState, failedAttempts: Int, state: MemberState)] = []
    for health in view?.health ?? [] {
      guard let member = view?.topology?.member(health.id) else { continue }
      if health.state != .healthy || member.state == .down { isDegraded = true }
      let isTaken = nodes.contains { $0.name == member.label }
      let name = isTaken ? "\(member.label)-\(member.id.short)" : member.label
      nodes.append((name, member.id, health.state, health.failedAttempts, member.state))
    }
    var json = JSONWriter()
    json.object {
      $0.add("status", !hasQuorum ? "read-only" : isDegraded ? "degraded" : "healthy")
      $0.add("role", isLeader ? "goose" : "duck")
      $0.add("quorum", hasQuorum)
      $0.add("state", state)
      $0.add("stalled", stalled)
      $0.array("warnings") { for warning in warnings() { $0.add(nil, warning.text) } }
      $0.object("nodes") {
        for node in nodes {
          $0.object(node.name) {
            $0.add("status", node.health.word)
            $0.add("failed_attempts", node.failedAttempts)
            $0.add("state", "\(node.state)")
            $0.add("id", "\(node.id)")
          }
        }
      }
    }
    respond(entry, status: hasQuorum ? .ok : .unavailable, json.finish(), ContentType.json)
  }

  // MARK: GET /readyz

  /// Why the node shouldn't get requests; nil when it may.
  private var unreadiness: Problem? {
    if isShuttingDown { return Problem(.unavailable, "The node is shutting down.") }
    guard let view = shard.cluster.view else { return nil }
    if view.isOutdated {
      return Problem(.unavailable, "This node's version is too old for its cluster, which doesn't let it in: upgrade it.")
    }
    if view.topology == nil && view.cluster == .none { return Problem(.unavailable, "The node is seeking its cluster.") }
    if view.isForming { return Problem(.unavailable, "The node is joining its cluster.") }
    if shard.cluster.isRestoring { return .restoring }
    if view.isLeaving { return Problem(.unavailable, "The node is leaving its cluster.") }
    if !shard.cluster.hasLease { return Problem(.unavailable, "The node is read-only: it can't reach a majority of its cluster.") }
    if preferredRival != nil {
      return Problem(.unavailable, "Clients should use another cluster of this name: /readyz?verbose says where it is.")
    }
    return nil
  }

  mutating func serveReady(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ entry: BatchEntry
  ) throws(Problem) {
    var isVerbose = false
    try shard.readQuery(head, bytes) { (shard, name, _) throws(Problem) in
      guard name.equals("verbose") else { throw shard.unknownParameter(name, known: "verbose") }
      isVerbose = true
    }
    try respondReady(entry, isVerbose: isVerbose)
  }

  /// Answers in one word, or with a line per check.
  mutating func respondReady(_ entry: BatchEntry, isVerbose: Bool) throws(Problem) {
    let unreadiness = unreadiness ?? immaturity()
    guard isVerbose else {
      if let unreadiness { throw unreadiness }
      return respond(entry, text: "ok\n")
    }
    var text = "[+]listener ok\n[+]store ok\n"
    let view = shard.cluster.view
    let members = view?.topology?.memberCount ?? 1
    let isIn = view?.isForming != true
    let refusal = view?.isOutdated == true ? "the node's version is too old for its cluster: upgrade it" : state
    text += isIn ? "[+]cluster ok: \(members) node\(members == 1 ? "" : "s")\n" : "[-]cluster failed: \(refusal)\n"
    if isIn {
      let leader = label(view?.leader, view?.topology) ?? (view == nil ? shard.configuration.name : "none")
      text += hasQuorum ? "[+]quorum ok: leader \(leader)\n" : "[-]quorum failed: read-only\n"
    }
    if isIn, let readiness { text += readiness.text(wasReady: shard.cluster.wasReady) }
    if shard.cluster.isRestoring { text += "[-]data failed: restoring\n" }
    if view?.isLeaving == true || isShuttingDown { text += "[-]lifetime failed: leaving\n" }
    for warning in warnings() { text += "[!]\(warning.name): \(warning.text)\n" }
    text += unreadiness == nil ? "readyz check passed\n" : "readyz check failed\n"
    respond(entry, status: unreadiness == nil ? .ok : .unavailable, Array(text.utf8), ContentType.plainText)
  }

  // MARK: GET /v1/cluster

  /// The text, once all cores have told their numbers.
  func clusterText(_ numbers: ClusterNumbers, showsData: Bool) -> [UInt8] {
    var json = JSONWriter()
    let view = shard.cluster.view
    json.object {
      appendNode(to: &$0)
      $0.add("version", shard.configuration.version)
      $0.add("level", view == nil ? FeatureLevel.current : view?.topology?.level ?? 0)
      $0.add("term", view?.term.rawValue ?? 1)
      $0.add("written", view?.topology?.isWritten ?? true)
      $0.add("awaited_data", view?.awaitedData)
      $0.add("commits", numbers.commits)
      $0.add("keys", numbers.keys)
      $0.add("topology", view?.topology.map { String($0.checksum, radix: 16) })
      appendData(numbers.data, to: &$0, showsAll: showsData)
      appendMembers(to: &$0)
      appendPartitions(to: &$0)
      $0.array("rivals") {
        for rival in view?.rivals ?? [] {
          $0.object {
            $0.add("id", "\(rival.cluster)")
            $0.add("address", "\(rival.address)")
            $0.add("written", rival.isWritten)
            $0.add("members", rival.size)
          }
        }
      }
      $0.array("warnings") { for warning in warnings() { $0.add(nil, warning.text) } }
      $0.array("node_warnings") { for warning in nodeWarnings { $0.add(nil, warning.text) } }
      $0.add("stalled_copies", resources.stalledCopies.count)
    }
    return json.finish()
  }

  private func appendMembers(to json: inout JSONWriter) {
    guard let view = shard.cluster.view, let topology = view.topology else { return json.array("members") { _ in } }
    json.array("members") {
      for case (let slot, let member?) in topology.members.enumerated() {
        let health = view.health.first { $0.id == member.id }
        let slot = MemberSlot(slot)
        $0.object {
          $0.add("name", member.label)
          $0.add("id", "\(member.id)")
          $0.add("http", member.http == .none ? nil : "\(member.http)")
          $0.add("peer", member.peer == .none ? nil : "\(member.peer)")
          $0.add("state", "\(member.state)")
          $0.add("status", (health?.state ?? .healthy).word)
          $0.add("failed_attempts", health?.failedAttempts ?? 0)
          $0.add("link", links.state(of: member.id))
          $0.add("version", member.id == shard.cluster.node ? shard.configuration.version : member.version.isEmpty ? nil : member.version)
          $0.add("memory", Int(member.memory) << 20)
          $0.add("role", member.id == view.leader ? "goose" : "duck")
          $0.add("voter", topology.voters.contains(member.id))
          $0.add("partitions", topology.partitions.count { $0.owner == slot && $0.isActive })
          $0.add("replicas", topology.partitions.count { $0.synced.contains(slot) })
        }
      }
    }
  }

  private func appendPartitions(to json: inout JSONWriter) {
    let partitions = shard.cluster.view?.topology?.partitions
    json.object("partitions") {
      $0.add("total", partitionCount)
      $0.add("active", partitions?.count { $0.isActive } ?? (shard.cluster.view == nil ? partitionCount : 0))
      $0.add("fenced", partitions?.count { !$0.isActive && $0.owner != nil } ?? 0)
      $0.add("stalled", shard.cluster.view?.topology?.stalledCount ?? 0)
      $0.add("lost", partitions?.reduce(0) { $0 + Int($1.losses) } ?? 0)
      $0.add("copies", shard.cluster.view?.topology?.copies ?? 1)
    }
  }
}

/// A node's own numbers in `/v1/cluster`.
struct ClusterNumbers {
  var commits: UInt64
  var keys: UInt64
  /// See `Core.appendDigests`.
  var data: ArraySlice<UInt64>
}

extension HealthState {
  /// As `/health` says it.
  var word: String {
    switch self {
    case .healthy: "Healthy"
    case .suspected: "Suspected"
    case .unhealthy: "Unhealthy"
    }
  }
}

extension Topology {
  /// The state of a partition as `/v1/ring` says it.
  func word(for entry: PartitionEntry) -> String {
    entry.isActive ? "active" : isStalled(entry) ? "stalled" : "fenced"
  }

  /// A number that nodes agree on which have applied the same entries.
  package var checksum: UInt64 { encoded().withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) } }
}
