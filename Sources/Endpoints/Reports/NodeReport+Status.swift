import Basics
import Engine
import ServerWire
import Topology
import Wire

// The JSON bodies of `/`, `/health` and `/v1/cluster`.
extension NodeReport {
  private func appendNode(to json: inout JSONWriter) {
    json.object("node") {
      $0.add("name", nodeName)
      $0.add("id", "\(node)")
      $0.add("state", state)
      if let waiting = view?.waiting { $0.add("waiting", waiting.sentence) }
    }
    json.add("leader", leaderName)
    appendCluster(to: &json)
    json.add("epoch", view == nil ? 1 : view?.topology?.version ?? 0)
    json.add("quorum", hasQuorum)
  }

  private func appendCluster(to json: inout JSONWriter) {
    json.object("cluster") {
      $0.add("name", view?.identity.clusterName ?? "kvd")
      $0.add("id", view.map { $0.cluster == .none ? nil : "\($0.cluster)" } ?? "\(node)")
    }
  }

  /// The body of `/`.
  func statusText() -> [UInt8] {
    var json = JSONWriter()
    json.object {
      $0.add("status", isLeader ? "goose" : "duck")
      appendNode(to: &$0)
      $0.add("version", version)
      $0.add("cores", coreCount)
      $0.add("uptime_seconds", uptime)
    }
    return json.finish()
  }

  /// The body of `/health`. Removed members don't affect the status: the cluster has recovered from their loss.
  func healthText(removed: RemovedMembers = RemovedMembers(), now: UInt64 = 0) -> [UInt8] {
    let status = status
    let stalled = view?.topology?.stalledCount ?? 0
    var isDegraded = view?.rivals.isEmpty == false || stalled > 0 || !status.canServe || !faultWarnings.isEmpty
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
      $0.array("warnings") { for warning in warnings { $0.add(nil, warning.text) } }
      $0.object("nodes") {
        for node in nodes {
          $0.object(node.name) {
            $0.add("status", node.health.word)
            $0.add("failed_attempts", node.failedAttempts)
            $0.add("state", "\(node.state)")
            $0.add("id", "\(node.id)")
          }
        }
        removed.append(to: &$0, now: now)
      }
      status.append(to: &$0)
    }
    return json.finish()
  }

  /// The body of `/v1/cluster`, given the sums over all cores.
  func clusterText(_ metrics: CoreMetrics, _ digests: DigestTable, recent: DigestTable?, showsData: Bool) -> [UInt8] {
    var json = JSONWriter()
    json.object {
      appendNode(to: &$0)
      $0.add("version", version)
      $0.add("level", view == nil ? FeatureLevel.current : view?.topology?.level ?? 0)
      $0.add("term", view?.term.rawValue ?? 1)
      $0.add("written", view?.topology?.isWritten ?? true)
      $0.add("awaited_data", view?.awaitedData)
      view?.appendSavedData(to: &$0)
      $0.add("commits", metrics[.commits])
      $0.add("keys", metrics[.keys])
      $0.add("topology", view?.topology.map { String($0.checksum, radix: 16) })
      recent?.appendChecksums("recent_data", to: &$0)
      digests.append(to: &$0, showsAll: showsData)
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
      $0.array("warnings") { for warning in warnings { $0.add(nil, warning.text) } }
      $0.array("node_warnings") { for warning in nodeWarnings { $0.add(nil, warning.text) } }
      $0.add("stalled_copies", stalledCopies.count)
      status.append(to: &$0)
    }
    return json.finish()
  }

  private func appendMembers(to json: inout JSONWriter) {
    guard let view, let topology = view.topology else { return json.array("members") { _ in } }
    json.array("members") {
      for case (let slot, let member?) in topology.members.enumerated() {
        let health = view.health.first { $0.id == member.id }
        let slot = MemberSlot(slot)
        $0.object {
          $0.add("name", member.label)
          $0.add("id", "\(member.id)")
          appendClientAddresses(of: member, to: &$0)
          $0.add("peer", member.peer == .none ? nil : "\(member.peer)")
          let zone = member.id == node ? view.identity.zone : member.zone
          if !zone.isEmpty { $0.add("zone", zone) }
          $0.add("state", "\(member.state)")
          $0.add("status", (health?.state ?? .healthy).word)
          $0.add("failed_attempts", health?.failedAttempts ?? 0)
          $0.add("link", linkStates[member.id].map { "\($0)" })
          $0.add("version", member.id == node ? version : member.version.isEmpty ? nil : member.version)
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
    let partitions = view?.topology?.partitions
    json.object("partitions") {
      $0.add("total", partitionCount)
      $0.add("active", partitions?.count { $0.isActive } ?? (view == nil ? partitionCount : 0))
      $0.add("fenced", partitions?.count { !$0.isActive && $0.owner != nil } ?? 0)
      $0.add("stalled", view?.topology?.stalledCount ?? 0)
      $0.add("below_floor", view?.topology.map { $0.partitions.count(where: $0.awaitsCopies) } ?? 0)
      $0.add("lost", partitions?.reduce(0) { $0 + Int($1.losses) } ?? 0)
      $0.add("copies", view?.topology?.copies ?? 1)
      $0.add("write_floor", view?.topology?.writeFloor ?? 1)
    }
  }
}

extension HealthState {
  /// The spelling in `/health` and `/v1/cluster`.
  fileprivate var word: String {
    switch self {
    case .healthy: "Healthy"
    case .suspected: "Suspected"
    case .unhealthy: "Unhealthy"
    }
  }
}

extension Topology {
  /// A checksum that is equal on nodes that have applied the same entries.
  package var checksum: UInt64 { encoded().withUnsafeBytes { xxh3($0.baseAddress, count: $0.count, seed: 0) } }
}
