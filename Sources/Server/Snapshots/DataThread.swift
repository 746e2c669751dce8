import Basics
import CommandSupport
import ControlPlane
import Glibc
import Reactor
import ServerWire
import Topology
import Wire

/// The thread that does a node's file work, as a client of its own node: it restores a new cluster, and then saves
/// snapshots. It runs only with `--restore` or `--data-dir`.
final class DataThread: @unchecked Sendable {
  private let node: OwnNode
  private var restore: FoundingRestore?
  private let keeper: SnapshotKeeper?

  /// Checks the files, tells the control plane what there is, and starts the thread.
  ///
  /// - Throws: `ClientFailure` if `--restore` names no whole snapshot, or if the data directory can't be used.
  static func start(_ shared: SharedState, _ control: ControlPlane, http: SocketAddress) throws {
    let settings = shared.settings
    guard settings.restore != nil || settings.dataDirectory != nil else { return }
    ClientToken.ofNode = settings.access.tokenFile == nil ? [] : settings.access.ownToken
    let node = OwnNode(shared: shared, address: "\(http)")
    func warn(_ message: String) { node.log(.error, message, type: "SNAPSHOT") }
    let named = try settings.restore.map { try SnapshotFile(checking: $0) }
    let directory = try settings.dataDirectory.map { try DataDirectory($0, warn: warn) }
    let own = directory?.openNewest(warn: warn)
    var saved = directory?.saved ?? SavedState()
    // The directory comes first, so that `--restore` can stay among the options.
    if own == nil, let named {
      saved.file = SnapshotRank(generation: 0, time: max(1, min(named.origin.time, .max - 1)))
    }
    if own != nil, named != nil {
      node.log(.warning, "--restore is ignored, since --data-dir has a snapshot", type: "RESTORE")
    }
    control.offer(saved, now: Clock.monotonic())
    let keeper = directory.map { SnapshotKeeper(node, $0, newest: own?.origin.machineTime) }
    let restore = (own ?? named).map { FoundingRestore(node, $0, rank: saved.file, keeper: keeper) }
    let data = DataThread(node, restore, keeper)
    try Thread.start(name: "kvd-data") { data.run() }.detach()
  }

  private init(_ node: OwnNode, _ restore: FoundingRestore?, _ keeper: SnapshotKeeper?) {
    self.node = node
    self.restore = restore
    self.keeper = keeper
  }

  private func run() {
    while restore != nil || keeper != nil {
      let view = node.view
      if let topology = view.topology, !view.isForming {
        keeper?.step(topology)
        if restore?.step(view, topology) == .done { restore = nil }
      }
      let isUrgent = view.isForming || view.isLeaving || view.topology?.isRestoring == true
      usleep(isUrgent ? 10_000 : 100_000)
    }
  }
}

/// The node, as its data thread sees it.
struct OwnNode {
  let shared: SharedState
  /// Where it answers HTTP.
  let address: String

  var view: ClusterView { shared.newestView()!.view }
  var id: NodeID { NodeID(high: shared.nodeID.0, low: shared.nodeID.1) }
  /// The header field with which a request passes while clients are kept out.
  var field: String { "Kvd-Node: \(id)" }

  /// The cluster's time, in milliseconds since 1970.
  var time: UInt64 {
    Clock.monotonic() / 1_000_000 &+ UInt64(truncatingIfNeeded: shared.clockOffset.load(ordering: .relaxed))
  }

  /// Asks the cluster for a change. Whoever wants it asks again until the topology shows it.
  func ask(for command: TopologyCommand) { shared.ask(for: command.encoded()) }

  func log(_ level: LogLevel, _ message: String, type: String, _ fields: [(String, String)] = []) {
    shared.log.write(level, message, [("type", type), ("from", shared.settings.name)] + fields)
  }
}
