import Topology
import Wire

/// Where an operation is executed: on a core of this node, over a link, or nowhere for now. One integer, so that the
/// batch keeps it where it keeps the core.
package struct Destination: Equatable {
  /// A core from 0 on; -1 - n for link n; `nowhere` for a partition that has no owner that takes operations.
  package let rawValue: Int

  package init(rawValue: Int) { self.rawValue = rawValue }
  init(owner: Int16) { self = owner == Routes.nobody ? .nowhere : .link(Int(owner)) }

  static func link(_ link: Int) -> Destination { Destination(rawValue: -1 - link) }
  static var nowhere: Destination { Destination(rawValue: Int(Int32.min)) }

  /// The link, if it is one.
  package var link: Int? { rawValue < 0 && self != .nowhere ? -1 - rawValue : nil }
}

/// For each partition, where its operations go: what a core keeps of the topology.
///
/// The same for all kinds of operations as long as this node owns everything, as a lone one does: then `isRouted` is
/// false and nobody looks here.
package struct Routes: ~Copyable {
  /// Where the operations of one partition go.
  package struct Route {
    /// The owner: a link, or `own`, or `nobody`.
    package var owner: Int16 = Routes.own
    /// Whether this node's copy may answer reads that are content with any.
    package var isReadable = true
  }

  /// The `owner` of a partition that this node owns.
  package static var own: Int16 { -1 }
  package static var nobody: Int16 { -2 }

  /// Whether some partition has another owner than this node.
  package private(set) var isRouted = false
  /// Whether there are other members, to which a partition may move at any time.
  package private(set) var hasPeers = false
  package let table: UnsafeMutablePointer<Route>
  /// The partitions that this node owns, and those whose route `isReadable`.
  package private(set) var owned: PartitionSet = .all
  package private(set) var readable: PartitionSet = .all
  /// This core's partitions whose copy was emptied, and has not caught up since. Such a copy answers no reads, even if
  /// the topology still lists it as synced. Other cores don't know that, so this core passes their reads on.
  private(set) var emptied: PartitionSet = PartitionSet()
  /// The partitions of which the topology says that this node has a complete copy.
  private var synced: PartitionSet = .all
  /// The topology they were made of: its version, its members and partitions' entries, and which link leads to which
  /// member.
  package var version: UInt64 = 0
  package var members: [Member?] = []
  package var entries: [PartitionEntry] = []
  package var linkOfSlot: [Int] = []

  init() {
    table = .allocate(capacity: partitionCount)
    table.initialize(repeating: Route(), count: partitionCount)
  }

  deinit { table.deallocate() }

  /// Whether this node owns the partition, as far as it knows.
  func owns(_ partition: PartitionID) -> Bool {
    !isRouted || table[Int(partition.rawValue)].owner == Routes.own
  }

  /// Routes by a topology from now on, and returns the partitions whose entries changed, or `all`.
  mutating func adopt(_ topology: Topology, own: MemberSlot?, all: Bool) -> [Int] {
    let changed = changes(topology, all: all)
    topology.partitions.withUnsafeBufferPointer { entries in
      for partition in changed { table[partition] = route(entries.baseAddress! + partition, own: own) }
    }
    for partition in changed {
      if table[partition].owner == Routes.own { owned.insert(partition) } else { owned.remove(partition) }
      if table[partition].isReadable { synced.insert(partition) } else { synced.remove(partition) }
      updateReadable(partition)
    }
    isRouted = owned != .all
    hasPeers = isRouted || topology.memberCount > 1
    version = topology.version
    members = topology.members
    entries = topology.partitions
    return changed
  }

  /// Stops reads from the copy of a partition.
  mutating func noteEmptied(_ partition: Int) {
    emptied.insert(partition)
    updateReadable(partition)
  }

  /// Resumes reads from the emptied copies that are synced and have caught up.
  mutating func noteRefilled(where hasCaughtUp: (Int) -> Bool) {
    emptied.intersection(synced).visit { partition in
      guard hasCaughtUp(partition) else { return }
      emptied.remove(partition)
      updateReadable(partition)
    }
  }

  private mutating func updateReadable(_ partition: Int) {
    let isReadable: Bool = owned.contains(partition) || synced.contains(partition) && !emptied.contains(partition)
    table[partition].isReadable = isReadable
    if isReadable { readable.insert(partition) } else { readable.remove(partition) }
  }

  /// The partitions whose entries aren't what they were in the topology before: while partitions move, each topology
  /// changes a few. If members changed all count, since what is done for a partition depends on them.
  private func changes(_ topology: Topology, all: Bool) -> [Int] {
    topology.partitions.withUnsafeBufferPointer { new in
      entries.withUnsafeBufferPointer { old in
        (0..<partitionCount).filter { all || new[$0].version != old[$0].version }
      }
    }
  }

  private func route(_ entry: UnsafePointer<PartitionEntry>, own: MemberSlot?) -> Route {
    var route = Route(owner: Routes.nobody, isReadable: false)
    if let owner = entry.pointee.owner, entry.pointee.isActive {
      let link = Int(owner) < linkOfSlot.count ? linkOfSlot[Int(owner)] : -1
      route.owner = owner == own ? Routes.own : link >= 0 ? Int16(link) : Routes.nobody
    }
    if let own { route.isReadable = entry.pointee.synced.contains(own) || route.owner == Routes.own }
    return route
  }
}
