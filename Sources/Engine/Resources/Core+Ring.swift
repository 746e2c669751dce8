import Wire

extension Endpoint {
  /// Where keys live.
  static let ring = Endpoint(path: "v1/ring", route: .status) { (core, request) throws(Problem) in
    try core.serveRing(request.head, request.bytes, request.entry)
  }
}

// `GET /v1/ring`: where a key lives, or all do.
extension Core {
  /// `key` and `map` in the query; all keys without.
  mutating func serveRing(
    _ head: UnsafePointer<RequestHead>, _ bytes: UnsafePointer<UInt8>, _ entry: BatchEntry
  ) throws(Problem) {
    var key: [UInt8]?
    var map: [UInt8] = []
    try shard.readQuery(head, bytes) { (shard, name, value) throws(Problem) in
      if name.equals("key") {
        guard !value.isEmpty else { throw .keyEmpty }
        guard value.count <= shard.limits.key else { throw .keyTooLong }
        key = Array(value)
      } else if name.equals("map") {
        guard !value.isEmpty else { throw .badMapName }
        try shard.checkMapName(value)
        map = value.equals("default") ? [] : Array(value)
      } else {
        throw shard.unknownParameter(name, known: "key, map")
      }
    }
    var whole: KeyRef?
    if let key {
      // The map's name lies in front of the key, as everywhere.
      if keyspace.maps.hasModes { map = map.withUnsafeBytes { [UInt8](keyspace.maps.marked($0)) } }
      let room = shard.turn.scratch.copy(map + key)
      whole = KeyRef(
        map: UnsafeRawBufferPointer(rebasing: room[..<map.count]),
        key: UnsafeRawBufferPointer(rebasing: room[map.count...]))
    } else if !map.isEmpty {
      throw Problem(.invalid, "map goes with key, which is missing.")
    }
    respond(entry, json: try ringText(whole))
  }

  /// Where a key lives; without a key, where all do.
  func ringText(_ key: KeyRef?) throws(Problem) -> [UInt8] {
    guard let topology = shard.cluster.view?.topology, shard.cluster.view?.isForming == false else {
      guard shard.cluster.view == nil else { throw .seeking }
      return loneRingText(key)
    }
    func label(_ slot: MemberSlot) -> String { topology.members[Int(slot)].map(\.label) ?? "?" }
    var json = JSONWriter()
    if let key {
      let entry = topology.partitions[Int(key.partition.rawValue)]
      let owner = entry.owner.flatMap { topology.members[Int($0)] }
      json.object {
        $0.add("partition", key.partition.rawValue)
        $0.add("owner", owner.map(\.label))
        $0.array("replicas") { for slot in entry.replicas { $0.add(nil, label(slot)) } }
        $0.array("synced") { for slot in entry.synced { $0.add(nil, label(slot)) } }
        $0.add("epoch", entry.epoch.rawValue)
        $0.add("state", topology.word(for: entry))
        $0.add("http", owner.map { "\($0.http)" })
      }
    } else {
      json.object {
        $0.add("epoch", topology.version)
        $0.array("nodes") {
          for case let member? in topology.members {
            $0.object {
              $0.add("name", member.label)
              $0.add("id", "\(member.id)")
              $0.add("http", "\(member.http)")
              // Nobody has told a node without others where it is reached.
              $0.add("peer", member.peer == .none ? nil : "\(member.peer)")
            }
          }
        }
        $0.array("partitions") {
          for entry in topology.partitions {
            $0.object {
              $0.add("owner", entry.owner.map(label))
              $0.array("replicas") { for slot in entry.replicas { $0.add(nil, label(slot)) } }
              $0.array("synced") { for slot in entry.synced { $0.add(nil, label(slot)) } }
              $0.add("epoch", entry.epoch.rawValue)
              $0.add("state", topology.word(for: entry))
            }
          }
        }
      }
    }
    return json.finish()
  }

  /// The same of a core without a cluster, which has everything.
  private func loneRingText(_ key: KeyRef?) -> [UInt8] {
    var json = JSONWriter()
    json.object {
      if let key { $0.add("partition", key.partition.rawValue) }
      $0.add("owner", shard.configuration.name)
      $0.array("replicas") { $0.add(nil, shard.configuration.name) }
      $0.add("epoch", 1)
    }
    return json.finish()
  }

  // MARK: Metrics

  /// The cluster's part of `/metrics`.
  func appendClusterMetrics(to text: inout MetricsText) {
    guard let view = shard.cluster.view else { return }
    let gauges: [(String, String, UInt64)] = [
      ("kvd_cluster_quorum", "Whether the node reaches a majority and may take writes.", hasQuorum ? 1 : 0),
      ("kvd_cluster_leader", "Whether the node leads its cluster.", isLeader ? 1 : 0),
      ("kvd_cluster_term", "The term of the control plane.", view.term.rawValue),
      ("kvd_cluster_epoch", "The version of the topology.", view.topology?.version ?? 0),
      ("kvd_cluster_rivals", "Other clusters of the same name that were heard lately.", UInt64(view.rivals.count)),
      (
        "kvd_cluster_partitions_owned", "Partitions that the node owns.",
        UInt64((0..<partitionCount).count { view.topology?.owns(PartitionID(UInt16($0)), shard.cluster.node) == true })
      ),
      (
        "kvd_cluster_partitions_stalled", "Partitions without an owner that wait for nodes which are down.",
        UInt64(view.topology?.stalledCount ?? 0)
      ),
      (
        "kvd_cluster_partitions_short", "Partitions with fewer copies than --replicas asks for.",
        UInt64(view.topology?.shortCount ?? 0)
      ),
      (
        "kvd_cluster_partitions_lost", "How often partitions began anew, empty, since all that held them were gone.",
        UInt64(view.topology?.partitions.reduce(0) { $0 + Int($1.losses) } ?? 0)
      ),
    ]
    for (name, help, value) in gauges {
      text.describe(name, "gauge", help)
      text.add("\(name) \(value)")
    }
    text.describe("kvd_cluster_members", "gauge", "Members of the cluster by state.")
    for state in [MemberState.joining, .active, .down, .leaving] {
      let count = view.topology?.members.count { $0?.state == state } ?? 0
      text.add("kvd_cluster_members{state=\"\(state)\"} \(count)")
    }
    text.describe("kvd_cluster_health", "gauge", "Other members by health as this node sees them.")
    for state in [HealthState.healthy, .suspected, .unhealthy] {
      text.add("kvd_cluster_health{status=\"\(state)\"} \(view.health.count { $0.state == state })")
    }
    text.describe("kvd_cluster_ignored_datagrams_total", "counter", "Datagrams that were ignored, by reason.")
    for reason in IgnoredReason.allCases {
      text.add("kvd_cluster_ignored_datagrams_total{reason=\"\(reason)\"} \(view.ignored[reason])")
    }
  }
}
