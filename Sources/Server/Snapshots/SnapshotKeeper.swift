import Basics
import CommandSupport
import Reactor
import ServerWire
import Topology
import Wire

/// Keeps a node's data directory up to date: it records who the keepers are and, while the node is one, saves the
/// cluster in its turn and when the cluster closes.
final class SnapshotKeeper {
  private let node: OwnNode
  private let directory: DataDirectory
  private var finalSnapshot = MemberStorage.FinalSnapshot.none {
    didSet { if finalSnapshot != oldValue { status.hasFinal = finalSnapshot == .saved } }
  }
  private var status = SavingStatus() { didSet { node.shared.saving.withLock { $0 = status } } }
  /// The last period of `--snapshot-every` that was dealt with; the keepers take the periods in turn.
  private var period: UInt64?
  /// When a snapshot that has failed is tried again (monotonic nanoseconds).
  private var retryAt: UInt64?
  /// The version of the topology that the directory reflects.
  private var recorded: UInt64?

  /// Nanoseconds between two attempts at a periodic snapshot, and at the final one.
  private static var retryInterval: UInt64 { 30_000_000_000 }
  private static var finalRetryInterval: UInt64 { 2_000_000_000 }

  /// - Parameter newest: when the newest snapshot in the directory began.
  init(_ node: OwnNode, _ directory: DataDirectory, newest: UInt64?) {
    self.node = node
    self.directory = directory
    status.newest = newest
    let status = status
    node.shared.saving.withLock { $0 = status }
  }

  func step(_ topology: Topology) {
    guard topology.permits(.restarts) else { return }
    if !topology.isClosing { finalSnapshot = .none }
    if topology.isWritten, !topology.isRestoring { record(topology) }
    let storage = MemberStorage(directory: directory.state.directory, finalSnapshot: finalSnapshot)
    guard topology.member(node.id)?.storage == storage else { return node.ask(for: .setStorage(node.id, storage)) }
    guard let turn = topology.keepers.firstIndex(where: { $0.id == node.id }) else { return }
    if topology.isClosing {
      guard finalSnapshot == .none || finalSnapshot == .failed && isRetryDue else { return }
      finalSnapshot = save(topology, isFinal: true) ? .saved : .failed
    } else if topology.takesWrites, !node.view.isLeaving, isDue(turn, of: topology.keepers.count) {
      _ = save(topology, isFinal: false)
    }
  }

  /// Brings the directory in line with the cluster. Returns whether that has succeeded.
  @discardableResult
  func record(_ topology: Topology) -> Bool {
    guard recorded != topology.version else { return true }
    do {
      for path in try directory.follow(topology, time: node.time) {
        let message = "the cluster was not founded with this node's snapshot, which is set aside"
        node.log(.error, message, type: "SNAPSHOT", [("file", path)])
      }
      recorded = topology.version
      return true
    } catch {
      fail("\(error)")
      return false
    }
  }

  private var isRetryDue: Bool { retryAt.map { Clock.monotonic() >= $0 } ?? false }

  private func isDue(_ turn: Int, of count: Int) -> Bool {
    let current = node.time / node.shared.settings.snapshotEvery
    defer { period = current }
    guard let period else { return directory.entries.isEmpty }
    return isRetryDue || current != period && current % UInt64(count) == turn
  }

  private func save(_ topology: Topology, isFinal: Bool) -> Bool {
    let started = Clock.monotonic()
    if isFinal { node.log(.notice, "saving the final snapshot", type: "SNAPSHOT") }
    var isOvertaken = false
    do {
      let target = try Target("http://\(node.address)/v1/snapshot")
      let snapshot = try directory.save(generation: topology.generation, isFinal: isFinal) { write in
        try target.downloadSnapshot(fields: [node.field]) { bytes in
          // A periodic snapshot yields to the final one, and a final one is void once the cluster goes on.
          isOvertaken = node.view.topology?.isClosing != isFinal
          guard !isOvertaken else { throw ClientFailure(description: "the cluster has changed") }
          try write(bytes)
        }
      }
      (status.newest, status.failure, retryAt, recorded) = (snapshot.origin.machineTime, nil, nil, nil)
      node.log(
        isFinal ? .notice : .info, "saved \(isFinal ? "the final" : "a") snapshot: \(snapshot.summary)",
        type: "SNAPSHOT", [("milliseconds", "\((Clock.monotonic() - started) / 1_000_000)")])
      return true
    } catch {
      retryAt = Clock.monotonic() + (isFinal ? SnapshotKeeper.finalRetryInterval : SnapshotKeeper.retryInterval)
      if !isOvertaken {
        fail(
          "\(error)",
          advice: isFinal ? "; kvd snapshot can save it elsewhere, and a second signal stops the node without it" : "")
      }
      return false
    }
  }

  private func fail(_ reason: String, advice: String = "") {
    guard status.failure != reason || !advice.isEmpty && finalSnapshot == .none else { return }
    status.failure = reason
    node.log(.error, "a snapshot could not be saved\(advice)", type: "SNAPSHOT", [("reason", reason)])
  }
}
