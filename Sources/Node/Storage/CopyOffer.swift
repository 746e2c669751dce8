import Journal
import Topology
import Wire

/// A member's part in a `Recovery`: it loads its saved copies of the partitions that wait, and offers them.
struct CopyOffer {
  /// By partition, the epoch of the fence for which its copy was requested.
  private var requested = [Epoch?](repeating: nil, count: partitionCount)
  private var loaded = PartitionSet()
  private var isLoading = false
  private var ranOutOfMemory = false
  /// The copies that are not loaded, because a snapshot has newer ones; nil until that is known.
  var outdated: PartitionSet? = PartitionSet()

  /// Returns the step to request; nil while it loads, and once the topology has its offer.
  mutating func step(_ topology: Topology, _ journal: JournalKeeper, _ context: inout StorageContext) -> Recovery.Step?
  {
    guard !topology.recovery.partitions.isEmpty, let slot = topology.slot(of: context.node) else { return nil }
    let made = topology.recovery.offers.first { [context] in $0.node == context.node }
    guard made == nil || made?.condition == .unresponsive else { return nil }
    guard let contents = journal.contents, journal.isOpen || journal.isAncestor != nil,
      load(topology, as: slot, journal, &context)
    else {
      let offer = Recovery.Offer(context.node, .unresponsive)
      return journal.isHung && made == nil ? .offer(round: topology.recovery.round, offer) : nil
    }
    let previous = journal.hasInherited && !journal.status.hasManifest ? contents.manifest?.topology : nil
    // Four maps with the longest names fit into an entry of the log.
    let maps = Array((previous?.maps ?? []).lazy.filter(topology.wouldMerge).prefix(4))
    guard maps.isEmpty else { return .mergeMaps(maps) }
    let isDamaged = contents.damagedFile != nil
    let isSealed = contents.isSealed && journal.hasInherited
    var offer = Recovery.Offer(
      context.node, ranOutOfMemory ? .outOfMemory : isDamaged ? .damaged : isSealed ? .sealed : .crashed)
    if offer.condition == .sealed, previous?.isClosed == true, topology.permits(.diskSets) { offer.condition = .closed }
    offer.loaded = PartitionSet(loaded.elements.filter { requested[$0] == topology.partitions[$0].epoch })
    offer.current = PartitionSet(offer.loaded.all(sharedWith: journal.status.current))
    if journal.hasInherited {
      offer.epoch = (previous?.partitions ?? []).reduce(journal.status.highestEpoch) { max($0, $1.epoch) }
      (offer.rank, offer.savedUntil) = (contents.rank, contents.savedUntil)
      // The copies of a run are saved from its promise on, which precedes its first manifest.
      if let promise: RunPromise = contents.promise, promise.isPart(of: topology.history),
        promise.generation > offer.rank.generation
      {
        offer.rank.generation = promise.generation
        // The seal is from an earlier run.
        if [.sealed, .closed].contains(offer.condition) { offer.condition = .crashed }
      }
    }
    return .offer(round: topology.recovery.round, offer)
  }

  /// Returns whether all copies that can be loaded are in memory.
  private mutating func load(
    _ topology: Topology, as slot: MemberSlot, _ journal: JournalKeeper, _ context: inout StorageContext
  ) -> Bool {
    if isLoading {
      var lanes: [(loaded: PartitionSet?, ranOutOfMemory: Bool)] = []
      journal.channel.update { lanes = $0.lanes.map { ($0.loaded, $0.ranOutOfMemory) } }
      guard lanes.allSatisfy({ $0.loaded != nil }) else { return false }
      loaded = PartitionSet(loaded.elements + lanes.flatMap { $0.loaded!.elements })
      (isLoading, ranOutOfMemory) = (false, lanes.contains(where: \.ranOutOfMemory))
    }
    guard journal.isOpen else { return true }
    guard let outdated else { return false }
    let wanted = journal.status.held.all(sharedWith: topology.recovery.partitions).filter {
      requested[$0] != topology.partitions[$0].epoch && !topology.partitions[$0].isHeld(by: slot)
        && !outdated.contains($0)
    }
    guard !wanted.isEmpty else { return true }
    for partition in wanted {
      requested[partition] = topology.partitions[partition].epoch
      loaded.remove(partition)
    }
    context.output.log(.notice, "loading the journal", type: "RESTORE", [("partitions", "\(wanted.count)")])
    journal.channel.update { $0.load(PartitionSet(wanted), version: topology.version) }
    isLoading = true
    return false
  }
}
