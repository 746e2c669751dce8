import Basics
import Engine
import ServerWire
import Topology
import Wire

/// `POST /v1/recover`: an operator declares that members are permanently lost, which the cluster cannot prove itself.
///
/// The node that receives the request treats them as dead (`ControlPlane.giveUp`), and notifies the leader. If there
/// is no leader, every remaining node must receive the request; `kvd recover` does that.
struct RecoveryRequest {
  /// The names or ids of the lost members.
  var names: [String] = []
  /// Whether to stop waiting for a snapshot instead.
  var concernsData = false
  /// Whether to choose this node's data among several histories.
  var keepsOwnData: Bool = false

  /// Validates and applies the request. Returns the response body, or nil if there is none.
  func apply(to core: inout Core) throws(Problem) -> [UInt8]? {
    if concernsData || keepsOwnData {
      guard names.isEmpty else { throw Problem(.invalid, "data and keep can't be combined with lost.") }
      guard let view: ClusterView = core.cluster.view, view.awaitedData != nil else {
        throw Problem(.conflict, "No node is waiting for a snapshot.")
      }
      core.shard.propose(.recover(try step(for: view)))
      return nil
    }
    guard !names.isEmpty, names.count <= Topology.maximumMembers else { throw .nobodyLost }
    guard let view = core.cluster.view else { throw .nothingToRecover }
    // A member that is still joining may have the longest log, so that it has to lead the survivors.
    guard let topology = view.topology else { throw core.shard.noCluster }
    let hasDownMember = topology.members.contains { $0?.state == .down }
    guard topology.stalledCount > 0 || !core.cluster.hasLease || hasDownMember else { throw .nothingToRecover }
    let own = core.cluster.node
    var lost: [Member] = []
    for name in names {
      let matches = topology.members.compactMap { $0 }.filter { "\($0.id)" == name || $0.label == name }
      // Several members may have one name, if a lost node was replaced by another that was lost too.
      let missing = matches.filter { member in
        member.id != own && view.health.first { $0.id == member.id }?.state != .healthy
      }
      guard !matches.isEmpty else { throw .notAMember }
      guard !missing.isEmpty else { throw .notLost }
      lost += missing
    }
    for member in lost { core.giveUp(member.id) }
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
      $0.add("quorum", core.cluster.hasLease)
    }
    return json.finish()
  }

  private func step(for view: ClusterView) throws(Problem) -> Recovery.Step {
    guard keepsOwnData else {
      guard view.cluster == .none, view.snapshots.hasSeveralHistories else { return .abandon }
      throw Problem(
        .conflict, "The nodes have different histories. Run kvd recover --keep on the node whose data you want.")
    }
    if case .otherCluster = view.waiting {
      throw Problem(.conflict, "A cluster with other data is running. Stop its nodes to keep this node's data.")
    }
    guard view.cluster == .none, let own = view.snapshots.savedData.first, own.address == nil, own.offer.file > .none
    else {
      throw Problem(.conflict, "This node has no saved data that it could keep instead of other data.")
    }
    return .claim(view.identity.id, Recovery.Source(rank: own.offer.file, time: 0, isLossless: false))
  }
}

extension Problem {
  static var nothingToRecover: Problem {
    Problem(
      .conflict, "No partition is waiting for lost nodes: each one with data has an owner. Nothing was changed.")
  }
  static var nobodyLost: Problem {
    Problem(.invalid, "lost must list the permanently lost members by name or id, separated by commas.")
  }
  static var notAMember: Problem {
    Problem(.conflict, "A node listed in lost is not a cluster member (see /v1/cluster). Nothing was changed.")
  }
  static var notLost: Problem {
    Problem(.conflict, "A node listed in lost is still responding. Nothing was changed.")
  }
}

extension ClusterView {
  /// Adds `saved_data` to `/v1/cluster`: what the starting nodes have, while they wait for the operator.
  func appendSavedData(to json: inout JSONWriter) {
    guard awaitedData != nil, topology?.isRestoring != false else { return }
    json.array("saved_data") { json in
      for (address, offer) in snapshots.savedData.sorted(by: { $0.offer.file > $1.offer.file }) {
        json.object {
          $0.add("node", address.map { snapshots.name(ofDirectory: offer.directory) ?? "\($0)" } ?? identity.name)
          $0.add("run", "\(offer.latest!.generation)-\(String(offer.run, radix: 16))")
          if let time: UInt64 = offer.latest?.time, time > 0, time < .max { $0.add("time", time) }
          if let keys: UInt64 = offer.keys { $0.add("keys", keys) }
        }
      }
    }
  }
}
