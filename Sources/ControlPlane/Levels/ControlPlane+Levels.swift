import ServerWire
import Topology
import Wire

// Feature levels: what a member announces of its own, and how the leader raises the cluster's.

extension ControlPlane {
  /// What this node's HELLOs say besides their fields.
  func helloNotes(_ now: UInt64) -> HelloNotes {
    let level = parts.hasTopology ? parts.topology.level : 0
    var notes = HelloNotes(level: settings.level, clusterLevel: level)
    if clock.cluster == cluster { (notes.time, notes.timeline) = (clock.time(now), clock.timeline) }
    notes.hasOnlyRestoredData = parts.hasTopology && parts.topology.hasOnlyRestoredData
    notes.isLeaving = isLeaving
    notes.requiresDirectory = parts.hasTopology && parts.topology.requiresDirectories
    if parts.hasTopology, parts.topology.isWritten { notes.origin = parts.topology.origin }
    let isUnclaimed = !parts.hasTopology || parts.topology.isRestoring && parts.topology.recovery.source == nil
    if isUnclaimed, discovery.snapshots.best > .none {
      notes.offer = discovery.snapshots.choice
      notes.history = discovery.snapshots.history(of: discovery.snapshots.best)
    } else if !isUnclaimed,
      notes.hasOnlyRestoredData || parts.topology.isWritten && parts.topology.permits(.dataHistory)
    {
      notes.history = parts.topology.history
    }
    return notes
  }

  /// The level that the cluster is known to have reached. The topology of a joining node may show a lower one, because
  /// it replays the log from an earlier snapshot.
  var knownLevel: UInt8 {
    let announced = discovery.target.flatMap { $0.cluster == cluster ? $0.level : nil } ?? 0
    return max(announced, parts.hasTopology ? parts.topology.level : 0)
  }

  /// Whether this member understands more than its cluster uses, so that the leader must hear of it.
  var isAheadOfCluster: Bool { parts.hasTopology && parts.topology.level < settings.level }

  /// Notes which level a node of this cluster, or one that seeks it, announces.
  func noteLevel(_ hello: Hello, of node: NodeID) {
    announcedLevels.note(hello.notes.level, of: node)
  }

  /// Whether a newcomer may be a member by its level. One that wasn't heard of yet is asked to wait: its HELLO comes
  /// with its JOIN.
  func understandsCluster(_ newcomer: Member, _ topology: Topology) -> Bool {
    guard topology.level > 0, topology.slot(of: newcomer.id) == nil else { return true }
    guard let level = announcedLevels[newcomer.id] else { return false }
    if level < topology.level, refused != newcomer.id {
      refused = newcomer.id
      parts.news.effects.append(.event(.refused(newcomer.id, name: newcomer.name, newcomer.peer)))
    }
    return level >= topology.level
  }

  /// Raises the cluster's level to the lowest of its members', once all of them have announced one.
  func planLevel(_ topology: Topology, _ now: UInt64) {
    // Nothing may be under way that adds a member.
    guard isAheadOfCluster, parts.raft.applied == parts.raft.lastIndex else { return }
    var level = settings.level
    for case let member? in topology.members where member.id != id {
      guard let announced = announcedLevels[member.id] else { return }
      level = min(level, announced)
    }
    if level > topology.level { propose(.setLevel(level), now) }
  }

  /// What this node says of itself from the level on that permits it; nil where the topology has it, or can't.
  func missingDetails(_ topology: Topology) -> TopologyCommand? {
    guard topology.permits(.memberDetails), let own = topology.member(id) else { return nil }
    var details = TopologyCommand.Details(
      memory: identity.memory, replicas: identity.replicas, version: identity.version, evicts: identity.evicts,
      zone: topology.permits(.zones) ? identity.zone : "")
    if topology.permits(.advertisedAddresses) { details.advertised = identity.advertised }
    if topology.permits(.journals) { details.journal = journal }
    return own.details == details ? nil : .describe(id, details)
  }
}
