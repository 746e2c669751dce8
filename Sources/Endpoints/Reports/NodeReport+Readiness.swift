import Basics
import Topology
import Wire

// `/readyz`. A load balancer sends requests to a ready node, and an orchestrator restarts the next node. Neither may
// cause data loss.
extension NodeReport {
  /// Returns why the node must not receive requests, or nil if it is ready. May set `wasReady`.
  mutating func checkReadiness() -> Problem? {
    if let unavailability { return unavailability }
    updateWasReady()
    return wasReady ? nil : readiness?.problem
  }

  /// Sets `wasReady` once a node with a quorum has caught up. It is never cleared: if one node's failure made the
  /// others unready, all of them would stop serving at once.
  mutating func updateWasReady() {
    guard !wasReady, hasQuorum else { return }
    // After a cold start no node is ready, so none may wait for copies that do not fit or for stalled partitions.
    let cannotCatchUp = hasSeenRestore && (!fullNodes.isEmpty || readiness?.stalled ?? 0 > 0)
    wasReady = readiness?.problem == nil || cannotCatchUp && readiness?.reachesPossibleOwners == true
  }

  /// Why the node must not receive requests, even if it has been ready before.
  private var unavailability: Problem? {
    if isShuttingDown { return Problem(.unavailable, "The node is shutting down.") }
    guard let view else { return nil }
    if view.isOutdated {
      return Problem(
        .unavailable, "This node's version is too old to join its cluster: upgrade it.")
    }
    if view.topology == nil && view.cluster == .none {
      return Problem(.unavailable, "The node is looking for its cluster.")
    }
    if view.isForming { return Problem(.unavailable, "The node is joining its cluster.") }
    if isRestoring { return .restoring }
    if view.isLeaving { return Problem(.unavailable, "The node is leaving its cluster.") }
    if let fault { return fault }
    if !hasLease { return Problem(.unavailable, "The node is read-only: it can't reach a majority of its cluster.") }
    if preferredRival != nil {
      return Problem(
        .unavailable, "Clients should use another cluster with the same name: see /readyz?verbose for its address.")
    }
    return nil
  }

  /// The body of `/readyz?verbose`: one line per check.
  func readinessText(isReady: Bool) -> [UInt8] {
    var text = "[+]listener ok\n[+]store ok\n"
    let count = view?.topology?.memberCount ?? 1
    let hasJoined = view?.isForming != true
    let refusal = view?.isOutdated == true ? "the node's version is too old for its cluster: upgrade it" : state
    text += hasJoined ? "[+]cluster ok: \(count) node\(count == 1 ? "" : "s")\n" : "[-]cluster failed: \(refusal)\n"
    if hasJoined {
      let leader = leaderName ?? "none"
      text += hasQuorum ? "[+]quorum ok: leader \(leader)\n" : "[-]quorum failed: read-only\n"
    }
    if hasJoined, let readiness { text += readiness.text(wasReady: wasReady) }
    if fault != nil { text += "[-]service failed: \(state == "down" ? "out of service" : "faulty")\n" }
    if isRestoring { text += "[-]data failed: restoring\n" }
    if view?.isLeaving == true || isShuttingDown { text += "[-]lifetime failed: leaving\n" }
    for warning in warnings { text += "[!]\(warning.name): \(warning.text)\n" }
    text += isReady ? "readyz check passed\n" : "readyz check failed\n"
    return Array(text.utf8)
  }
}
