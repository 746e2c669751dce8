import Basics
import Wire

/// How far a node is in its life, as `Node` publishes it with each view.
package struct NodeProgress: Equatable, Sendable {
  /// Nil unless the node is one of several members.
  package var readiness: Readiness?
  /// Whether the node has had its share of the copies and votes. This is never cleared: if one node's failure made the
  /// others unready, all of them would stop serving at once.
  package var wasReady = false
  /// Whether the node would be ready if its share of the data were on its disk.
  package var awaitsDisk: Bool = false
  /// Whether the node only finishes its requests before the process ends.
  package var hasStopped = false

  package init() {}
}

/// A node's status as a list of named checks. `/readyz`, `/health`, systemd and `kvd ls` all render this list.
package struct NodeStatus {
  /// The names of the checks. If several fail, the first in this order gives the reason.
  package enum Name: Comparable {
    case listener, store, lifetime, cluster, data, service, quorum, rivals, replicas, owners, redundancy, disk
  }

  /// The result of a check. Only a failure makes the node unready.
  package enum Verdict {
    case ok, warning
    case failed(Problem)
  }

  /// One condition of readiness.
  package struct Check {
    /// What was checked.
    package let name: Name
    package let verdict: Verdict
    /// A few words for operators; may be empty.
    package let detail: String

    init(_ name: Name, _ verdict: Verdict, _ detail: String = "") {
      (self.name, self.verdict, self.detail) = (name, verdict, detail)
    }

    /// Why the check failed; nil if it did not.
    package var problem: Problem? { if case .failed(let problem) = verdict { problem } else { nil } }
  }

  /// In the order of `/readyz?verbose`.
  package private(set) var checks = [Check(.listener, .ok), Check(.store, .ok)]

  /// Combines what the node has published with the two facts that change even while its thread is stuck.
  ///
  /// - Parameter view: nil for a core that runs without a control plane.
  /// - Parameter hasLease: whether the published lease is still valid.
  package init(_ view: ClusterView?, hasLease: Bool, hasStalledCore: Bool) {
    if let view { checkMembership(view, hasLease: hasLease) }
    if let fault = hasStalledCore ? Problem.stalledCore : view?.linkFault {
      checks.append(Check(.service, .failed(fault), view?.state == "down" ? "out of service" : "faulty"))
    }
    guard let view else { return }
    if view.topology?.isRestoring == true {
      checks.append(Check(.data, .failed(.restoring), "restoring"))
    } else if view.topology?.isClosing == true {
      fail(.data, "saving", "The cluster is saving its data before it stops.")
    }
    if view.progress.hasStopped {
      fail(.lifetime, "leaving", "The node is shutting down.")
    } else if view.isLeaving {
      fail(.lifetime, "leaving", "The node is leaving its cluster.")
    }
    if view.preferredRival != nil {
      fail(
        .rivals, "another cluster is preferred",
        "Clients should use another cluster with the same name: see /readyz?verbose for its address.")
    }
  }

  /// Why the node must not receive requests; nil if it is ready.
  package var problem: Problem? { checks.filter { $0.problem != nil }.min { $0.name < $1.name }?.problem }

  /// Whether the node serves reads and writes. A node that is catching up or leaving does, although it is not ready.
  package var canServe: Bool {
    !checks.contains { $0.problem != nil && [.cluster, .data, .service, .quorum].contains($0.name) }
  }

  private mutating func checkMembership(_ view: ClusterView, hasLease: Bool) {
    if view.isOutdated {
      return fail(
        .cluster, "the node's version is too old for its cluster: upgrade it",
        "This node's version is too old to join its cluster: upgrade it.")
    }
    guard view.cluster != .none else { return fail(.cluster, view.state, "The node is looking for its cluster.") }
    guard !view.isForming, let count = view.topology?.memberCount else {
      return fail(.cluster, view.state, "The node is joining its cluster.")
    }
    checks.append(Check(.cluster, .ok, "\(count) node\(count == 1 ? "" : "s")"))
    if view.topology?.isBelowFloor == true {
      fail(.quorum, "below the write floor", "Writes need a second node: start one, or run kvd recover.")
    } else if hasLease {
      checks.append(Check(.quorum, .ok, "leader \(view.leaderName ?? "none")"))
    } else {
      fail(.quorum, "read-only", "The node is read-only: it can't reach a majority of its cluster.")
    }
    checks += view.progress.readiness?.checks(wasReady: view.progress.wasReady) ?? []
    if view.progress.awaitsDisk {
      let members: [Member] = view.topology?.members.compactMap(\.self) ?? []
      let behind: [String] = members.filter { $0.state == .active && !$0.storage.isJournaled }.map(\.label)
      fail(
        .disk, "not saved yet" + (behind.isEmpty ? "" : " on the disks of " + behind.joined(separator: ", ")),
        "The node's data is not safe on the disks yet: see /readyz?verbose.")
    }
  }

  private mutating func fail(_ name: Name, _ detail: String, _ message: StaticString) {
    checks.append(Check(name, .failed(Problem(.unavailable, message)), detail))
  }
}

extension ClusterView {
  /// The node's membership state, as one word.
  package var state: String {
    topology?.member(identity.id).map { "\($0.state)" } ?? (cluster == .none ? "seeking" : "joining")
  }

  /// The leader's name; nil if no leader is known.
  package var leaderName: String? {
    leader.map { $0 == identity.id ? identity.name : topology?.member($0)?.label ?? $0.short }
  }

  /// Another cluster with the same name that clients should use instead. They must not be balanced across both.
  package var preferredRival: Rivals.Rival? {
    guard !rivals.isEmpty, let topology else { return nil }
    return Rivals.preferred(to: topology, among: rivals)
  }

  /// The members that answer datagrams, but to which a link of any core has failed.
  package var unreachable: [Member] { faults.unreachable.compactMap { topology?.member($0) } }

  /// Why the node cannot serve although its threads run; nil if it can.
  fileprivate var linkFault: Problem? {
    guard let topology else { return nil }
    if topology.member(identity.id)?.state == .down, leader != nil {
      return Problem(.unavailable, "The cluster has taken this node out of service: see /readyz?verbose.")
    }
    if faults.isDrained {
      return Problem(.unavailable, "The node cannot reach the owner of some keys, and others can: see /readyz?verbose.")
    }
    // Otherwise the leader stays ready, so that bad links never make all nodes unready.
    let others = topology.members.count { $0?.state == .active && $0?.id != identity.id }
    guard role != .leader, 2 * unreachable.count(where: { $0.state == .active }) > others else { return nil }
    return Problem(.unavailable, "The node has no link to most other nodes: see /readyz?verbose.")
  }
}

extension Problem {
  package static var restoring: Problem {
    Problem(.unavailable, "The cluster is restoring a snapshot (see /readyz?verbose). Try again shortly.")
  }
  package static var stalledCore: Problem {
    Problem(.unavailable, "A core of this node is not responding: restart the node.")
  }
}
