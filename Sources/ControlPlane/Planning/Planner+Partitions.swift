import ServerWire
import Topology
import Wire

// Plans for partitions: who should hold them by the ring.

extension ControlPlane {
  /// Proposes what partitions need; notes when nothing is left to do.
  func planPartitions(_ topology: Topology, _ now: UInt64) {
    guard !awaitsFoundersZones(topology) else { return }
    var plan = PartitionPlan(topology)
    place(topology, &plan, now)
    let view = View(topology, self, now)
    planData(topology, view, now, &plan)
    // As many entries as there is room for the datagrams that take them to everybody.
    let most = max(1, min(ClusterLimits.plannedEntries, parts.raft.bulkRoom(now) / max(1, parts.news.addresses.count)))
    for command in plan.commands().prefix(most) {
      let index = propose(command, now)
      guard let index, case .fence(let partitions) = command else { continue }
      for partition in partitions {
        guard let owner = topology.partitions[Int(partition.rawValue)].owner else { continue }
        parts.raft.withholdLease(topology.members[Int(owner)]!.id, until: index)
      }
    }
    if plan.isEmpty, !plan.isWaiting { planner.idleVersion = topology.version }
  }

  /// What a plan asks of members, by slot.
  struct View {
    /// Active as the log has it; and heard just now.
    var isActive: [Bool] = []
    var isHeard: [Bool] = []
    var isDown: [Bool] = []
    var isLeaving: [Bool] = []
    var isGone: [Bool] = []
    /// Down, and surely gone for good: see `ControlPlane.isReplaced`.
    var isDead: [Bool] = []
    var mayHoldLease: [Bool] = []
    var applied: [LogIndex] = []
    /// The replication factor in force: what was asked for, or as many as there are.
    var factor: UInt8 = 1

    /// Whether a member can own a partition.
    func isServing(_ slot: MemberSlot) -> Bool { isActive[Int(slot)] || isLeaving[Int(slot)] }

    init(_ topology: Topology, _ control: ControlPlane, _ now: UInt64) {
      for member in topology.members {
        isActive.append(member?.state == .active)
        isHeard.append(member.map { $0.id == control.id || control.isHeard($0.id, now) } ?? false)
        isDown.append(member?.state == .down)
        isLeaving.append(member?.state == .leaving)
        isGone.append(member.map { control.isGone($0, topology, now) } ?? true)
        isDead.append(member.map { $0.state == .down && control.isDead($0, topology) } ?? true)
        mayHoldLease.append(member.map { control.parts.raft.mayHoldLease($0.id, now) } ?? false)
        applied.append(member.flatMap { control.parts.raft.applied(by: $0.id) } ?? LogIndex(0))
      }
      factor = max(UInt8(clamping: topology.possibleCopies), topology.writeFloor)
    }
  }

  /// Gives an owner to a partition that nobody holds.
  func assignFirstOwner(_ partition: Int, _ entry: PartitionEntry, _ view: View, _ plan: inout PartitionPlan) {
    plan.isWaiting = true
    if let last = entry.owner, view.applied[Int(last)] < entry.fencedAt, view.mayHoldLease[Int(last)] { return }
    func isReady(_ slot: MemberSlot) -> Bool { view.isServing(slot) && view.applied[Int(slot)] >= entry.fencedAt }
    var synced: SlotList = entry.replicas.filter(isReady)
    if synced.isEmpty {
      let others: [MemberSlot] = view.isActive.indices.map(MemberSlot.init).filter(isReady)
      guard !others.isEmpty else { return }
      synced = [others[partition % others.count]]
    }
    plan.activations.append(
      .init(
        partition: PartitionID(UInt16(partition)), epoch: entry.epoch, owner: synced[0],
        replicationFactor: max(view.factor, UInt8(synced.count)), isLoss: !parts.topology.isUntouched(entry),
        synced: synced))
  }
}

/// Changes of partitions that wait to become entries, each as large as a datagram permits.
struct PartitionPlan {
  var placements: [TopologyCommand.Placement] = []
  var fences: [PartitionID] = []
  var surveys: [PartitionID] = []
  var activations: [TopologyCommand.Activation] = []
  var resizes: [TopologyCommand.Resize] = []
  var choices: [TopologyCommand.Choice] = []
  var handOvers: [TopologyCommand.HandOver] = []
  var recovery: Recovery.Step?
  /// Something can't be done yet: plan again although the topology doesn't change.
  var isWaiting = false

  init(_ topology: Topology) {}

  var isEmpty: Bool {
    placements.isEmpty && fences.isEmpty && activations.isEmpty && resizes.isEmpty && choices.isEmpty
      && handOvers.isEmpty && surveys.isEmpty && recovery == nil
  }

  /// The entries, those that restore service first.
  func commands() -> [TopologyCommand] {
    var commands: [TopologyCommand] = recovery.map { [.recover($0)] } ?? []
    split(activations, size: { 11 + 2 * $0.synced.count }, emit: { commands.append(.activate($0)) })
    split(choices, size: { _ in 8 }, emit: { commands.append(.choose($0)) })
    split(handOvers, size: { _ in 12 }, emit: { commands.append(.handOver($0)) })
    split(resizes, size: { 12 + 2 * $0.synced.count }, emit: { commands.append(.resize($0)) })
    split(fences, size: { _ in 2 }, emit: { commands.append(.fence($0)) })
    split(surveys, size: { _ in 2 }, emit: { commands.append(.survey($0)) })
    split(placements, size: { 3 + 2 * $0.replicas.count }, emit: { commands.append(.place($0)) })
    return commands
  }

  /// Cuts a list where the next item would make an entry too long.
  private func split<Item>(_ items: [Item], size: (Item) -> Int, emit: ([Item]) -> Void) {
    var part: [Item] = []
    var room = LogEntry.maximumPayload - 3
    for item in items {
      if size(item) > room {
        emit(part)
        part = []
        room = LogEntry.maximumPayload - 3
      }
      part.append(item)
      room -= size(item)
    }
    if !part.isEmpty { emit(part) }
  }
}
